"""A host is drained, powered off and resumed without a failed request, and stays out of service in between."""

import time

import pytest

from kbootstrap.cli.arguments.options import load
from kbootstrap.components.endpoint.keepalived import UNIT as KEEPALIVED
from kbootstrap.components.footprint import CONTROL_PLANE_UNITS
from kbootstrap.probes.reports.report import Report
from kbootstrap.workflows.hosts.access import connect_hosts
from kbootstrap.workflows.hosts.leaders import leads_etcd
from kbootstrap.workflows.probing.probing import ProbeSettings, probe_cluster
from tests.e2e.bed import Bed
from tests.e2e.observe import vip_holders

POWERLESS_SECONDS = 10


def is_cordoned(bed: Bed, node: str) -> bool:
    return bed.kubectl(f"get node {node} --output=jsonpath='{{.spec.unschedulable}}'") == "true"


def require_out(bed: Bed, host: str) -> None:
    """Assert that a control-plane host gets no clients and has no pods."""
    assert set(
        bed.ssh(host, f"systemctl is-active {KEEPALIVED} {' '.join(CONTROL_PLANE_UNITS)}", check=False).split()
    ) == {"inactive"}
    assert host not in vip_holders(bed)
    assert is_cordoned(bed, host)
    assert str(bed.spec.hosts[host].address) not in bed.kubectl("get endpointslice kubernetes --output=yaml")
    assert not bed.kubectl(f"get pods --all-namespaces --no-headers --field-selector=spec.nodeName={host}")


@pytest.fixture(scope="module")
def bed(hosts_journey: Bed) -> Bed:
    return hosts_journey


def test_the_vip_holder_is_drained_powered_off_and_resumed(bed: Bed) -> None:
    [holder] = vip_holders(bed)
    other = next(name for name in bed.control_planes if name != holder)
    member = bed.ssh(holder, "etcdctl endpoint status | cut -d, -f2")
    bed.on_all(f"etcdctl move-leader {member} 2>&1 || :", bed.control_planes)
    cluster = load(bed.inventory)
    bed.note(bed.run("node", "drain", holder, "--plan").expect(2, "hand over its virtual IPs").text)
    assert vip_holders(bed) == [holder]
    with connect_hosts(cluster) as connections:
        assert leads_etcd(connections[holder])
        others = {name: connection for name, connection in connections.items() if name != holder}
        with probe_cluster(cluster, others, lambda _: None, ProbeSettings(rate=10, entry="endpoint")) as recording:
            bed.note(bed.run("node", "drain", holder).expect(0, "may be shut down").timing)
            try:
                require_out(bed, holder)
                assert not leads_etcd(connections[holder])
                with bed.without_power(holder):
                    time.sleep(POWERLESS_SECONDS)
                    bed.note(bed.run("status").expect(7, f"`kbootstrap node resume {holder}`").text)
                    bed.run("up").expect(0, "is in maintenance and is skipped")
                bed.run("node", "drain", other).expect(5, "quorum")
                bed.run("reboot", "--plan").expect(5, "quorum")
                bed.run("reboot", "--limit", holder).expect(5, "in maintenance")
                bed.run("up").expect(0, "is in maintenance and is skipped")
                require_out(bed, holder)
                bed.note(bed.run("node", "resume", holder, "--plan").expect(2, "start kube-apiserver").text)
            finally:
                bed.note(bed.run("node", "resume", holder).expect(0, "is in service").timing)
    report = Report.of("maintenance", [], recording.observation())
    bed.note(report.verdict)
    bed.run("status").expect(0, "healthy")
    assert not is_cordoned(bed, holder)
    bed.run("up").expect()  # cluster objects are applied from the first host again
    bed.require_converged()
    assert report.summary.unnoticed, report.summary.problems


@pytest.mark.variant("resume")
def test_a_cordon_by_hand_is_kept(bed: Bed) -> None:
    bed.kubectl("cordon w2")
    try:
        bed.run("node", "drain", "w2").expect()
        bed.run("node", "resume", "w2").expect(0, "stays cordoned")
        assert is_cordoned(bed, "w2")
    finally:
        bed.kubectl("uncordon w2")


@pytest.mark.variant("resume")
def test_resume_undoes_an_interrupted_drain(bed: Bed) -> None:
    bed.kill_after(("node", "drain", "cp3"), "disable keepalived")
    bed.run("node", "resume", "cp3").expect(0, "is not in maintenance")
    bed.run("status").expect(0, "healthy")
    assert not is_cordoned(bed, "cp3")
