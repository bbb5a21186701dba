"""This version takes over a cluster of the latest release, and operates it. Each test continues from the previous one.

w2 first belongs to a second cluster, which this version creates.
"""

import re
import tarfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from ipaddress import IPv4Network

import pytest

from kbootstrap import __version__
from kbootstrap.engine.version_record import PATH as VERSION_RECORD
from kbootstrap.lab.spec import HostSpec, standard
from kbootstrap.model.cluster import Role
from kbootstrap.pki.paths import ENCRYPTION_CONFIG
from tests.support.e2e import applications
from tests.support.e2e.backups import write_before
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.lifecycle import UNHEALTHY, Life, bare_hosts, cluster_id, require_healthy
from tests.support.e2e.measured import up_under_probes
from tests.support.e2e.observe import installed_state, running_units
from tests.support.e2e.releases import LATEST, RELEASE_HOSTS, current_artifacts, released_file, with_release
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.versions import NEWER

SUBNET = IPv4Network("198.18.39.0/24")

STATE = (
    "cat /proc/sys/kernel/random/boot_id /var/log/kbootstrap/journal.jsonl; ls /run/kbootstrap/reboot-due 2>&1;"
    " ! [ -d /var/lib/etcd/member ] || etcdctl member list"
)
"""Prints what a reboot, a run or a membership change would alter."""


@pytest.fixture(scope="module")
def life(testbeds: TestbedFactory) -> Life:
    return bare_hosts(testbeds, standard(name=f"{PREFIX}latest", subnet=SUBNET, options=RELEASE_HOSTS))


@pytest.fixture
def testbed(life: Life) -> Testbed:
    return life.testbed


@pytest.fixture(scope="module")
def staging(life: Life) -> Testbed:
    """The inventory of another cluster, whose only host is w2."""
    spec = life.testbed.spec
    hosts = {"w2": spec.hosts["w2"].model_copy(update={"roles": (Role.CONTROL_PLANE,)})}
    return _second_inventory(
        life.testbed, "staging", hosts, cluster={"name": "staging", "endpoint": {"vip": str(SUBNET[99])}}
    )


@pytest.fixture(scope="module")
def taken(life: Life) -> Testbed:
    """The inventory of the release, without w2. It names the binaries of this version, which are in the cache."""
    hosts = {name: host for name, host in life.testbed.spec.hosts.items() if name != "w2"}
    backup = {"recipients": life.testbed.settings["backup"]["recipients"]}
    return _second_inventory(life.testbed, "release", hosts, artifacts=current_artifacts(), backup=backup)


def _second_inventory(testbed: Testbed, directory: str, hosts: dict[str, HostSpec], **settings: object) -> Testbed:
    spec = testbed.spec.model_copy(update={"hosts": hosts})
    testbed = replace(
        testbed, spec=spec, settings={**testbed.settings, **settings}, directory=testbed.directory / directory
    )
    testbed.directory.mkdir()
    testbed.write({})
    return testbed


def test_a_second_cluster(staging: Testbed) -> None:
    staging.run("up").expect(0, "is ready")
    staging.require_converged()


def test_the_release_creates_the_cluster(taken: Testbed) -> None:
    """With data, an application, a backup and a saved plan."""
    released = with_release(taken, LATEST)
    released.run("up").expect(0, "is ready")
    write_before(taken)
    applications.deploy(taken)
    released.run("backup", "run").expect()
    taken.write({"hosts": {"w1": {"labels": {"disk": "fast"}}}})
    released.run("plan", "--output", "released.plan").expect(CHANGES)
    taken.write({})


def test_inventories_that_mix_up_the_clusters_are_refused(testbed: Testbed, taken: Testbed) -> None:
    before = testbed.on_all(STATE)
    testbed.run("up").expect(5, "w2", "staging")
    taken.write({"cluster": {"name": "staging"}})
    taken.run("reset", "--yes").expect(5, testbed.spec.name)
    taken.write({})
    assert testbed.on_all(STATE) == before


def test_a_host_leaves_its_cluster(life: Life, staging: Testbed) -> None:
    staging.run("reset", "--yes").expect()
    assert installed_state(staging) == {"w2": life.bare["w2"]}


def test_the_saved_plan_of_the_release_is_read(taken: Testbed) -> None:
    """The plan is refused as outdated, because the label that it would set is no longer in the inventory."""
    taken.run("up", "--plan", "released.plan").expect(1, "since the plan was created", "label node w1")


def test_takeover(taken: Testbed) -> None:
    """With a new setting for every host, because this version may have nothing to change."""
    before = cluster_id(taken)
    taken.write({"kubelet": {"config": {"maxPods": 100}}})
    up_under_probes(taken)
    assert cluster_id(taken) == before
    taken.run("status").expect(0, "healthy")
    taken.run("up").expect(0, "Nothing to change")
    assert taken.ssh("cp2", f"cat {VERSION_RECORD}") == __version__


def test_a_playbook_of_the_release_repairs_drift(taken: Testbed) -> None:
    (taken.directory / "up.yml").write_text(released_file(LATEST, "playbooks/up.yml"))
    taken.ssh("w1", "systemctl stop kube-proxy")
    taken.run("playbook", "run", "up.yml").expect(0, "1 change")
    assert taken.ssh("w1", "systemctl is-active kube-proxy") == "active"


def test_the_backup_and_the_history_of_the_release_are_read(life: Life, taken: Testbed) -> None:
    taken.run("backup", "rehearse", "latest", "--identity", str(life.identity)).expect(0, "proven")
    taken.run("history").expect(0, "up")


def test_a_new_worker(testbed: Testbed) -> None:
    testbed.write({})
    testbed.run("up").expect(0, "is ready")
    require_healthy(testbed)


def test_a_backup_is_rehearsed(life: Life) -> None:
    life.testbed.run("backup", "run").expect()
    life.testbed.run("backup", "rehearse", "latest", "--identity", str(life.identity)).expect(0, "proven")


def test_dry_runs_change_nothing(life: Life) -> None:
    testbed = life.testbed

    def state() -> object:
        nodes = testbed.kubectl("get nodes --output=custom-columns=:metadata.uid,:spec.unschedulable")
        return testbed.on_all(STATE), running_units(testbed), nodes, testbed.inventory.read_text()

    before = state()
    expected = (
        ("up", 0, "Nothing to change"),
        ("certs renew", 0, "Nothing to change"),
        ("certs renew --all", CHANGES, "One host at a time"),
        ("reboot --force --delete-emptydir-data", CHANGES, "Drain w1, evicting"),
        ("node remove w2 --force --delete-emptydir-data", CHANGES, "its node is deleted"),
        ("node replace cp3 --force --delete-emptydir-data", CHANGES, "etcd member"),
        ("node replace cp3", 5, "still part of the cluster"),
        (f"restore --identity {life.identity}", CHANGES, "will be lost"),
        ("restore --undo", 5, "nothing to undo"),
        ("reset", CHANGES, "delete /var/lib/etcd/member"),
        (f"upgrade --to {NEWER} --force --delete-emptydir-data", CHANGES, "Drain w1, evicting"),
        ("backup prune", 0, "would be deleted"),
    )
    with ThreadPoolExecutor(3) as pool:  # a dry run takes no lock
        list(pool.map(lambda one: testbed.run(*one[0].split(), "--dry-run").expect(*one[1:]), expected))
    assert state() == before


def test_a_cluster_that_a_newer_version_changed_is_refused(testbed: Testbed) -> None:
    assert testbed.ssh("cp2", f"cat {VERSION_RECORD}").strip() == __version__
    testbed.ssh("cp2", f"echo 99.0.0 >{VERSION_RECORD}")
    for command in ("plan", "up", "reset --yes", "node remove w2 --yes"):
        testbed.run(*command.split()).expect(5, "last changed by kbootstrap '99.0.0'")
    testbed.run("status").expect(0, "healthy")
    testbed.ssh("cp2", f"rm {VERSION_RECORD}")  # as the hint says
    testbed.require_converged()


def test_logs_and_the_support_bundle_hold_no_keys(testbed: Testbed) -> None:
    log = testbed.run("plan", "--debug").expect(0, "read facts").text
    testbed.run("support-bundle", "--output", "support.tar.gz").expect()
    with tarfile.open(testbed.directory / "support.tar.gz") as archive:
        files = {one.name.partition("/")[2]: archive.extractfile(one).read() for one in archive if one.isfile()}
    assert b"coredns" in files["hosts/cp1/api/pods.txt"]
    assert b"kubelet" in files["hosts/w1/journals/kubelet.service.log"]
    encryption_key = testbed.ssh("cp1", f"grep -Eo -m1 '[A-Za-z0-9+/]{{43}}=' {ENCRYPTION_CONFIG}").strip()
    ca_key = testbed.ssh("cp1", "sed -n 2p /etc/kubernetes/pki/ca.key").strip()
    for name, content in {**files, "--debug": log.encode()}.items():
        assert not [secret for secret in (encryption_key, ca_key) if secret.encode() in content], name
        assert not re.search(rb"BEGIN [A-Z ]*PRIVATE KEY", content), name


DRIFT = {
    "cp1": ("kubectl --namespace=kube-system delete deployment coredns", "coredns"),
    "cp2": ("rm /etc/kubernetes/pki/apiserver-etcd-client.crt", "apiserver-etcd-client"),
    "cp3": ("systemctl stop kube-scheduler", "kube-scheduler.service"),
    "w1": ("sysctl --quiet --write net.ipv4.ip_forward=0", "kernel parameters"),
    "w2": ("rm /etc/containerd/config.toml", "/etc/containerd/config.toml"),
}
"""By host: a command that causes drift, and what the plan must name there."""


def test_drift(testbed: Testbed) -> None:
    for host, (damage, _) in DRIFT.items():
        testbed.ssh(host, damage)
    testbed.run("status").expect(UNHEALTHY, "kube-scheduler")
    planned = testbed.plan()
    for host, (_, name) in DRIFT.items():
        assert any(name in title for title in planned.get(host, ())), (host, planned)
    testbed.run("up").expect(0, "is ready")
    require_healthy(testbed)
