"""Following the hint of a refused role change literally makes the change succeed."""

from ipaddress import IPv4Network

from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import CHANGES

SUBNET = IPv4Network("198.18.68.0/24")


def test_a_node_becomes_an_etcd_host_by_following_the_hint(testbeds: TestbedFactory) -> None:
    testbed = testbeds(standard(name=f"{PREFIX}roles", subnet=SUBNET))
    testbed.run("up").expect()
    etcd_only = {"hosts": {"w2": {"roles": ["etcd"]}}}
    testbed.write(etcd_only)
    testbed.run("up").expect(5, "restore the previous roles of w2", "`kbootstrap node remove w2`")
    testbed.write({})
    testbed.run("node", "remove", "w2", "--yes", "--no-verify").expect()
    testbed.write(etcd_only)
    testbed.run("plan").expect(CHANGES, "etcd.service")
