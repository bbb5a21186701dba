"""A host is drained, powered off and resumed without a failed request, and stays out of service in between."""

import time

import pytest

from kbootstrap.cli.arguments.options import load
from kbootstrap.components.endpoint.keepalived import UNIT as KEEPALIVED
from kbootstrap.components.footprint import CONTROL_PLANE_UNITS
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.hosts.leaders import leads_etcd
from kbootstrap.probes.cluster.probing import ProbeSettings, probe_cluster
from kbootstrap.probes.reports.report import Report
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.testbed import Testbed

POWERLESS_SECONDS = 10


def is_cordoned(testbed: Testbed, node: str) -> bool:
    return testbed.kubectl(f"get node {node} --output=jsonpath='{{.spec.unschedulable}}'") == "true"


def require_out(testbed: Testbed, host: str) -> None:
    """Assert that a control-plane host gets no clients and has no pods except those of DaemonSets."""
    assert set(
        testbed.ssh(host, f"systemctl is-active {KEEPALIVED} {' '.join(CONTROL_PLANE_UNITS)}", check=False).split()
    ) == {"inactive"}
    assert host not in vip_holders(testbed)
    assert is_cordoned(testbed, host)
    assert str(testbed.spec.hosts[host].address) not in testbed.kubectl("get endpointslice kubernetes --output=yaml")
    owners = "--no-headers --output='custom-columns=OWNER:.metadata.ownerReferences[0].kind,NAME:.metadata.name'"
    pods = testbed.kubectl(f"get pods --all-namespaces --field-selector=spec.nodeName={host} {owners}")
    assert not [pod for pod in pods.splitlines() if not pod.startswith("DaemonSet ")]


@pytest.fixture(scope="module")
def testbed(hosts_journey: Testbed) -> Testbed:
    return hosts_journey


def test_the_vip_holder_is_drained_powered_off_and_resumed(testbed: Testbed) -> None:
    [holder] = vip_holders(testbed)
    other = next(name for name in testbed.control_planes if name != holder)
    member = testbed.ssh(holder, "etcdctl endpoint status | cut -d, -f2")
    testbed.on_all(f"etcdctl move-leader {member} 2>&1 || :", testbed.control_planes)
    cluster = load(testbed.inventory)
    testbed.note(testbed.run("node", "drain", holder, "--dry-run").expect(2, "hand over its virtual IPs").text)
    assert vip_holders(testbed) == [holder]
    with connect_hosts(cluster) as connections:
        assert leads_etcd(connections[holder])
        others = {name: connection for name, connection in connections.items() if name != holder}
        with probe_cluster(cluster, others, lambda _: None, ProbeSettings(rate=10, entry="endpoint")) as recording:
            testbed.note(testbed.run("node", "drain", holder).expect(0, "may be shut down").timing)
            try:
                require_out(testbed, holder)
                assert not leads_etcd(connections[holder])
                with testbed.without_power(holder):
                    time.sleep(POWERLESS_SECONDS)
                    testbed.note(testbed.run("status").expect(7, f"`kbootstrap node resume {holder}`").text)
                    testbed.run("up").expect(0, "is in maintenance and is skipped")
                testbed.run("node", "drain", other).expect(5, "quorum")
                testbed.run("reboot", "--dry-run").expect(5, "quorum")
                testbed.run("reboot", "--limit", holder).expect(5, "in maintenance")
                testbed.run("up").expect(0, "is in maintenance and is skipped")
                require_out(testbed, holder)
                testbed.note(testbed.run("node", "resume", holder, "--dry-run").expect(2, "start kube-apiserver").text)
            finally:
                testbed.note(testbed.run("node", "resume", holder).expect(0, "is in service").timing)
    report = Report.of("maintenance", [], recording.observation())
    testbed.note(report.verdict)
    testbed.run("status").expect(0, "healthy")
    assert not is_cordoned(testbed, holder)
    testbed.run("up").expect()  # cluster objects are applied from the first host again
    testbed.require_converged()
    assert report.summary.unnoticed, report.summary.problems


@pytest.mark.variant("resume")
def test_a_cordon_by_hand_is_kept(testbed: Testbed) -> None:
    testbed.kubectl("cordon w2")
    try:
        testbed.run("node", "drain", "w2").expect()
        testbed.run("node", "resume", "w2").expect(0, "stays cordoned")
        assert is_cordoned(testbed, "w2")
    finally:
        testbed.kubectl("uncordon w2")


@pytest.mark.variant("resume")
def test_resume_undoes_an_interrupted_drain(testbed: Testbed) -> None:
    testbed.kill_after(("node", "drain", "cp3"), "disable keepalived")
    testbed.run("node", "resume", "cp3").expect(0, "is not in maintenance")
    testbed.run("status").expect(0, "healthy")
    assert not is_cordoned(testbed, "cp3")
