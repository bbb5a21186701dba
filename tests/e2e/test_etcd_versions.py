"""etcd is downgraded by two minor versions, one at a time, and keeps its data."""

import json
from ipaddress import IPv4Network

from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed

SUBNET = IPv4Network("198.18.61.0/24")
PATH = ("3.7.1", "3.6.18", "3.5.33")


def running(testbed: Testbed) -> set[str]:
    """The versions that the members report."""
    output = testbed.on_all("etcdctl endpoint status --write-out=json")
    return {json.loads(status)[0]["Status"]["version"] for status in output.values()}


def test_etcd_is_downgraded_one_minor_at_a_time(testbeds: TestbedFactory) -> None:
    first, *earlier = PATH
    testbed = testbeds(
        standard(name=f"{PREFIX}etcd", subnet=SUBNET, control_planes=3, workers=0),
        {"artifacts": {"versions": {"etcd": first}}},
    )
    testbed.run("up").expect()
    testbed.kubectl("create configmap kept --from-literal=a=b")
    for version in earlier:
        testbed.write({"artifacts": {"versions": {"etcd": version}}})
        testbed.run("up").expect(0, "is ready")
        assert running(testbed) == {version}
        assert testbed.kubectl("get configmap kept --output=jsonpath={.data.a}") == "b"
        testbed.require_converged()
    snapshots = testbed.on_all("ls /var/lib/kbootstrap/snapshots/*.sha256 | wc -l")
    assert set(snapshots.values()) <= {"1", "2"}, snapshots
