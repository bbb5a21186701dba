"""`recover` with etcd on five hosts of its own."""

import json
from ipaddress import IPv4Network

from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.members import wait_for_no_quorum, write
from tests.support.e2e.topology import FIVE_ETCD, require


def test_five_dedicated_members_without_backups(testbeds: TestbedFactory) -> None:
    """Of the two that survive, one has lagged. Of the three others, one is reinstalled at once, and two later."""
    testbed = testbeds(FIVE_ETCD.lab(f"{PREFIX}recover", IPv4Network("198.18.141.0/24")))
    testbed.run("up").expect()
    lagging, newest, bare, *lost = (name for name, host in testbed.spec.hosts.items() if "etcd" in host.roles)
    testbed.ssh(lagging, "systemctl stop etcd")
    written = write(testbed, "cp1")
    for host in lost:
        testbed.lab.power_off(host)
    testbed.lab.reinstall(bare)
    testbed.lab.wait_ssh([bare])
    wait_for_no_quorum(testbed, newest)
    without = [word for host in lost for word in ("--without", host)]
    outcome = testbed.run("recover", "--yes", "--json", *without).expect()
    [result] = (json.loads(line) for line in outcome.out.splitlines() if '"Recovered"' in line)
    testbed.note(f"recovered in {result['seconds']} s")
    assert (result["survivor"], result["members"]) == (newest, [lagging, newest, bare])
    testbed.kubectl(f"get {written}")
    for host in lost:
        testbed.lab.reinstall(host)
    testbed.lab.wait_ssh(lost)
    testbed.run("up").expect()
    require(testbed, FIVE_ETCD)
