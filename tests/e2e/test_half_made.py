"""Hosts that are unreachable or fail preflight: the error names the host and the fix, and nothing is changed."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import IPv4Network
from typing import Any

import pytest

from kbootstrap.lab.spec import HostSpec, LabSpec
from kbootstrap.model.cluster import Role
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.observe import contents
from tests.support.e2e.testbed import Outcome, Testbed

SUBNET = IPv4Network("198.18.41.0/24")
UNREACHABLE, PREFLIGHT_FAILED = 4, 5
PASSWORDS = {"W1_SUDO": "deploy", "WRONG": "not it"}
"""The lab's user `deploy` has sudo with the first of these."""


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    """A control plane, and a worker whose sudo requires a password."""
    hosts = {
        "cp1": HostSpec(address=SUBNET[11], roles=(Role.CONTROL_PLANE,)),
        "w1": HostSpec(address=SUBNET[21], roles=(Role.WORKER,), login="deploy"),
        "w2": HostSpec(address=SUBNET[22], roles=(Role.WORKER,)),
    }
    spec = LabSpec(name=f"{PREFIX}half", subnet=SUBNET, hosts=hosts)
    login = {"hosts": {"w1": {"ssh": {"sudo_password": {"env": "W1_SUDO"}}}}}
    return testbeds(spec, {**login, "timeouts": {"connect_seconds": 3}}, **PASSWORDS)


@contextmanager
def unchanged(testbed: Testbed, *hosts: str) -> Iterator[None]:
    """Assert that nothing changes on these hosts during the block."""
    wanted = list(hosts)
    before = contents(testbed, wanted)
    yield
    assert contents(testbed, wanted) == before


def refused(testbed: Testbed, code: int, *fragments: str) -> Outcome:
    """Assert that `up` fails with this code and text, without a traceback, and that `preflight` agrees."""
    outcome = testbed.run("up").expect(code, *fragments)
    assert "Traceback" not in outcome.text
    assert "next:" in outcome.text
    testbed.run("preflight").expect(PREFLIGHT_FAILED, *fragments[:1])
    return outcome


def test_a_host_that_is_off(testbed: Testbed) -> None:
    testbed.lab.power_off("w2")
    try:
        with unchanged(testbed, "cp1"):
            refused(testbed, UNREACHABLE, "w2", str(SUBNET[22]))
    finally:
        testbed.lab.power_on("w2")
        testbed.lab.wait_ssh()


def test_all_hosts_that_cannot_be_reached_are_named(testbed: Testbed) -> None:
    for host in ("cp1", "w2"):
        testbed.lab.power_off(host)
    try:
        refused(testbed, UNREACHABLE, "cp1", "w2", "2 hosts cannot be reached")
    finally:
        for host in ("cp1", "w2"):
            testbed.lab.power_on(host)
        testbed.lab.wait_ssh()


@pytest.mark.parametrize(
    ("entry", "fragments"),
    [
        pytest.param(
            {"sudo": "nopasswd", "sudo_password": None},
            ["w1", "sudo requires a password", "sudo: password"],
            id="not configured",
        ),
        pytest.param({"sudo_password": {"env": "WRONG"}}, ["w1", "rejected the password"], id="wrong"),
    ],
)
def test_sudo_that_requires_a_password(testbed: Testbed, entry: dict[str, Any], fragments: list[str]) -> None:
    testbed.write({"hosts": {"w1": {"ssh": entry}}})
    try:
        with unchanged(testbed, "cp1", "w2"):
            outcome = refused(testbed, UNREACHABLE, *fragments)
        assert "not it" not in outcome.text
    finally:
        testbed.write({})


def test_a_host_key_that_has_changed(testbed: Testbed) -> None:
    key, saved = "/etc/ssh/ssh_host_ed25519_key", "/root/host_key"
    testbed.ssh(
        "w2", f"cp -p {key} {saved}; rm {key}; ssh-keygen -q -t ed25519 -N '' -f {key} && systemctl restart ssh"
    )
    try:
        with unchanged(testbed, "cp1"):
            refused(testbed, UNREACHABLE, "w2", "host key", "known_hosts")
    finally:
        testbed.ssh("cp1", "true")
        _restore_host_key(testbed, key, saved)


def _restore_host_key(testbed: Testbed, key: str, saved: str) -> None:
    """Restore the key through the worker's disk, because its new key is not trusted."""
    upper = testbed.lab.directory / "hosts/w2/upper"
    (upper / key[1:]).write_bytes((upper / saved[1:]).read_bytes())
    testbed.lab.power_off("w2")
    testbed.lab.power_on("w2")
    testbed.lab.wait_ssh()


def test_another_machine_has_the_vip(testbed: Testbed) -> None:
    """A worker has taken the address, and this machine does not contact it before `up` does."""
    testbed.ssh("w2", f"ip address add {testbed.spec.vip}/32 dev eth0")
    try:
        with unchanged(testbed, "cp1"):
            testbed.write({"hosts": {"w2": None}})
            refused(testbed, PREFLIGHT_FAILED, f"responds for the VIP {testbed.spec.vip}")
    finally:
        testbed.ssh("w2", f"ip address del {testbed.spec.vip}/32 dev eth0")
        testbed.write({})


@dataclass(frozen=True, slots=True)
class HostFault:
    """A fault that fails preflight, with the expected message and hint."""

    host: str
    inject: str
    revert: str
    message: str
    hint: str


def taken(host: str, port: int, needed: str) -> HostFault:
    """A port conflict caused by a second sshd, the only server on a bare host."""
    unit = f"squatter-{port}"
    return HostFault(
        host,
        f"systemd-run --quiet --unit={unit} /usr/sbin/sshd -D -p {port}",
        f"systemctl stop {unit}",
        f"tcp port {port}, needed for {needed}",
        f"{unit}.service",
    )


FAKE_DATE = '#!/bin/sh\\n[ $# != 1 ] || exec /root/date --date=+10min "$1"\\nexec /root/date "$@"\\n'
"""Ten minutes ahead: the hosts share this machine's clock."""

HOST_FAULTS = (
    # A file system of 20 MB where etcd's data will be.
    HostFault(
        "cp1",
        "mount -t tmpfs -o size=20m small /var/lib/etcd",
        "umount /var/lib/etcd",
        "/var/lib/etcd has",
        "free up space",
    ),
    HostFault(
        "w2",
        "mount -t tmpfs -o ro small /var/lib/containerd",
        "umount /var/lib/containerd",
        "/var/lib/containerd is mounted read-only",
        "remount",
    ),
    taken("cp1", 6443, "the API"),
    taken("cp1", 2379, "etcd"),
    taken("cp1", 10250, "kubelet"),
    taken("w2", 10250, "kubelet"),
    HostFault(
        "w2",
        f"cp /usr/bin/date /root/date; printf '{FAKE_DATE}' >/root/fake; chmod +x /root/fake;"
        " mount --bind /root/fake /usr/bin/date",
        "umount /usr/bin/date",
        "its clock is 10 min ahead",
        "chrony",
    ),
    HostFault(
        "cp1",
        "mkdir -p /etc/kubernetes/manifests; touch /etc/kubernetes/manifests/etcd.yaml",
        "rm -r /etc/kubernetes",
        "has a control plane's static pods",
        "kubeadm reset",
    ),
)


def test_all_preflight_errors_are_reported_at_once(testbed: Testbed) -> None:
    """Each fault blocks a run and has its own hint."""
    for fault in HOST_FAULTS:
        testbed.ssh(fault.host, fault.inject)
    try:
        with unchanged(testbed, "cp1", "w2"):
            refused(testbed, PREFLIGHT_FAILED, *(f"{fault.host}: {fault.message}" for fault in HOST_FAULTS))
        hosts = json.loads(testbed.run("preflight", "--json").expect(PREFLIGHT_FAILED).out)["hosts"]
        stops = [finding for host in hosts for finding in host["findings"] if finding["stops"]]
        for fault in HOST_FAULTS:
            [found] = [
                f"{finding['message']} {finding['hint']}"
                for finding in stops
                if finding["host"] == fault.host and fault.message in finding["message"]
            ]
            assert fault.hint in found
        assert len(stops) == len(HOST_FAULTS)
    finally:
        for fault in HOST_FAULTS:
            testbed.ssh(fault.host, fault.revert)
    fit = json.loads(testbed.run("preflight", "--json").expect(0).out)
    assert fit["errors"] == 0
