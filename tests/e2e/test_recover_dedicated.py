"""`recover` with etcd on five hosts of its own."""

import json
from ipaddress import IPv4Network

from tests.e2e.conftest import PREFIX, BedFactory
from tests.e2e.test_recover import wait_for_no_quorum, write
from tests.e2e.topology import FIVE_ETCD, require


def test_five_dedicated_members_without_backups(beds: BedFactory) -> None:
    """Of the two that survive, one has lagged. Of the three others, one is reinstalled at once, and two later."""
    bed = beds(FIVE_ETCD.lab(f"{PREFIX}recover", IPv4Network("198.18.141.0/24")))
    bed.run("up").expect()
    lagging, newest, bare, *lost = (name for name, host in bed.spec.hosts.items() if "etcd" in host.roles)
    bed.ssh(lagging, "systemctl stop etcd")
    written = write(bed, "cp1")
    for host in lost:
        bed.lab.power_off(host)
    bed.lab.reinstall(bare)
    bed.lab.wait_ssh([bare])
    wait_for_no_quorum(bed, newest)
    without = [word for host in lost for word in ("--without", host)]
    outcome = bed.run("recover", "--yes", "--json", *without).expect()
    [result] = (json.loads(line) for line in outcome.out.splitlines() if '"Recovered"' in line)
    bed.note(f"recovered in {result['seconds']} s")
    assert (result["survivor"], result["members"]) == (newest, [lagging, newest, bare])
    bed.kubectl(f"get {written}")
    for host in lost:
        bed.lab.reinstall(host)
    bed.lab.wait_ssh(lost)
    bed.run("up").expect()
    require(bed, FIVE_ETCD)
