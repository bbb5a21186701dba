"""A cluster with five dedicated etcd hosts is created on bare hosts, works, and has an empty plan.

The other topologies come up in test_kill.py, where a run is killed meanwhile.
"""

from ipaddress import IPv4Network

from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.topology import FIVE_ETCD, require

SUBNET = IPv4Network("198.18.44.0/24")


def test_five_etcd_members_on_hosts_of_their_own(testbeds: TestbedFactory) -> None:
    testbed = testbeds(FIVE_ETCD.lab(f"{PREFIX}top", SUBNET))
    testbed.run("up").expect(0, "is ready")
    require(testbed, FIVE_ETCD)
