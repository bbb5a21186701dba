"""Hosts are lost and replaced, added, and removed, without downtime for clients of the VIP."""

import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest
import yaml

from tests.support.e2e.members import GONE_SECONDS, lose, voters
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.probe import Probe, probing
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.waiting import wait_until

REGISTRATION_SECONDS = 30
"""A running kubelet tries to register at least every 7 s."""
MOMENTS = (20, 50, 50)
"""Number of changes after which each attempt is killed: during the etcd, control plane and node phases."""


@contextmanager
def unnoticed(testbed: Testbed, but: str = "") -> Iterator[None]:
    """Assert that no request through the VIP fails in the block. The CA certificate is not read from host `but`."""
    host = next(name for name in testbed.control_planes if name != but)
    probe = Probe(str(testbed.spec.vip), 6443, testbed.ssh(host, "cat /etc/kubernetes/pki/ca.crt"), interval=0.1)
    with probing(probe):
        began = time.monotonic()
        yield
    testbed.note(probe.summary(began)[:1000])
    assert probe.failures() == []


def require_whole(testbed: Testbed) -> None:
    """Assert that all hosts in the inventory are serving and `up` has nothing to do."""
    assert voters(testbed, testbed.control_planes[0]) == sorted(testbed.control_planes)
    assert len(vip_holders(testbed)) == 1
    testbed.run("up").expect(0, "Nothing to change")
    testbed.require_converged()


@pytest.fixture(scope="module")
def testbed(hosts_journey: Testbed) -> Testbed:
    return hosts_journey


@pytest.mark.variant("replacement")
def test_a_control_plane_host_is_lost_and_replaced(testbed: Testbed) -> None:
    [lost] = vip_holders(testbed)
    lose(testbed, lost)
    with unnoticed(testbed, but=lost):
        refused = testbed.run("up").expect(5, f"kbootstrap node replace {lost}", "nothing was changed")
        assert "Traceback" not in refused.text
        assert testbed.ssh(lost, "ls /opt /etc/kubernetes /var/lib/etcd 2>/dev/null | grep -c kube || :") == "0"
        done = testbed.run("node", "replace", lost, "--yes", "--no-verify").expect()
    testbed.note(done.timing)
    require_whole(testbed)
    testbed.run("node", "replace", lost, "--yes").expect(5, "it is still part of the cluster")


def left(testbed: Testbed, *names: str) -> Testbed:
    """Return the testbed without the hosts that the command removed from the inventory."""
    hosts = {name: host for name, host in testbed.spec.hosts.items() if name not in names}
    assert not [name for name in names if f"{name}:" in testbed.inventory.read_text()]
    return replace(testbed, spec=testbed.spec.model_copy(update={"hosts": hosts}))


def change_hosts(testbed: Testbed, changed: Callable[[dict[str, Any]], dict[str, Any]]) -> None:
    """Write these hosts to the inventory, in this order."""
    written = yaml.safe_load(testbed.inventory.read_text())
    written["hosts"] = changed(written["hosts"])
    testbed.inventory.write_text(yaml.safe_dump(written, sort_keys=False))


def move(testbed: Testbed, host: str) -> None:
    """Change the address of an etcd host, with the command that `plan` suggests.

    It sends from the new one, and the lab's SSH still finds it at the old one.
    """
    new, old = str(testbed.spec.subnet[250]), yaml.safe_load(testbed.inventory.read_text())["hosts"][host]["address"]
    device = f"$(ip -oneline -4 address show to {old} | awk '{{ print $2 }}')"
    first_new = " && ".join(
        f"ip address {verb} {address}/{testbed.spec.subnet.prefixlen} dev $device"
        for verb, address in (("add", new), ("del", old), ("add", old))
    )
    testbed.ssh(host, f"device={device} && sysctl -qw net.ipv4.conf.all.promote_secondaries=1 && {first_new}")
    change_hosts(testbed, lambda hosts: hosts | {host: hosts[host] | {"address": new, "ssh_address": old}})
    testbed.run("plan").expect(5, f"kbootstrap node replace {host} --force", "nothing was changed")
    testbed.run("node", "replace", host, "--force", "--yes", "--no-verify").expect()
    require_whole(testbed)


@pytest.mark.variant("replacement")
def test_a_killed_replacement_resumes(testbed: Testbed) -> None:
    """Replaces the first control-plane host, which runs the cluster-wide steps."""
    lose(testbed, "cp1")
    for changes in MOMENTS:
        kill(testbed, ("node", "replace", "cp1", "--yes", "--json"), changes)
    testbed.run("node", "replace", "cp1", "--yes").expect(0, "tests passed")
    require_whole(testbed)


def kill(testbed: Testbed, command: Sequence[str], changes: int) -> None:
    """Kill a command after it has made this many changes."""
    made = 0
    with testbed.start(*command) as process:
        assert process.stdout
        try:
            while made < changes and (line := process.stdout.readline()):
                event = json.loads(line)
                assert "event" in event, f"ended before it could be killed: {line}"
                made += event["event"] == "ChangeMade"
            testbed.note(f"killed after {made} changes")
        finally:
            process.kill()


@pytest.mark.variant("removal")
def test_a_host_that_was_given_up_cannot_return_by_itself(testbed: Testbed) -> None:
    with testbed.without_power("w2"):
        testbed.run("node", "remove", "w2", "--gone", "--yes", "--no-verify").expect(0, "rotate")
    wait_until(
        lambda: testbed.ssh("w2", "systemctl is-active kubelet || :") == "active", seconds=90, what="w2 has booted"
    )
    time.sleep(REGISTRATION_SECONDS)
    assert "node/w2" not in testbed.kubectl("get nodes --output=name")
    testbed.write({})
    testbed.run("up", "--revert").expect(0, "is ready")
    require_whole(testbed)


@pytest.mark.variant("removal")
def test_hosts_are_added_removed_and_given_up(testbed: Testbed) -> None:
    five = testbed.with_hosts(control_planes=5, workers=2)
    five.run("up").expect(0, "is ready")
    took_vip = "journalctl --unit=kube-endpoint-keepalived | grep 'Entering MASTER' || :"
    assert set(five.on_all(took_vip, ["cp4", "cp5"]).values()) == {""}, "two hosts held the VIP"
    require_whole(five)

    with unnoticed(five):
        five.run("node", "remove", "w2", "--yes", "--no-verify").expect(0, "Removed w2 from")
    rest = left(five, "w2")
    require_whole(rest)
    assert five.ssh("w2", "ls -d /etc/kubernetes /opt/kbootstrap 2>/dev/null || :") == ""

    [holder] = vip_holders(rest)
    leaving = [holder, next(host for host in rest.control_planes if host != holder)]
    rest.run("node", "remove", holder, "--yes").expect(3, "even number of etcd members")
    with unnoticed(rest):
        rest.run("node", "remove", *leaving, "--yes").expect(0, "tests passed")
    three = left(rest, *leaving)
    require_whole(three)
    change_hosts(three, lambda hosts: dict(reversed(hosts.items())))
    three.run("plan").expect(0, "Nothing to change")
    move(three, three.control_planes[0])

    *_, dead, alive = three.control_planes
    three.lab.power_off(dead)
    time.sleep(GONE_SECONDS)
    three.run("node", "remove", dead, alive, "--yes").expect(5, "--gone")
    three.run("node", "remove", dead, alive, "--gone", "--yes", "--no-verify").expect()
    one = left(three, dead, alive)
    require_whole(one)

    change_hosts(one, lambda hosts: {name: host for name, host in hosts.items() if name != "w1"})
    one.run("plan").expect(CHANGES, "`kbootstrap node remove w1 --gone`")
    one.run("node", "remove", "w1", "--gone", "--yes", "--no-verify").expect()
    assert "w1" not in one.kubectl("get nodes --output=name")
    assert "w1" not in one.run("plan").expect(0, "Nothing to change").text
