"""An upgrade behind two load balancers causes no downtime for the API or applications."""

from ipaddress import IPv4Network

from kbootstrap.lab.spec import standard
from tests.support.e2e.applications import PROBES as EDGE_PROBES
from tests.support.e2e.applications import application, deploy, external_ca, in_inventory, renew
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.probe import probing
from tests.support.e2e.upgrades import PROBES, report, require_unnoticed, versions
from tests.support.e2e.versions import NEWER

SUBNET = IPv4Network("198.18.46.0/24")
VIP = str(SUBNET[100])


def test_an_upgrade_behind_load_balancers_causes_no_downtime(testbeds: TestbedFactory) -> None:
    lab = standard(name=f"{PREFIX}tier-up", subnet=SUBNET, control_planes=3, workers=2, load_balancers=2)
    outside = external_ca()
    testbed = testbeds(lab, {"applications": in_inventory()})
    renew(testbed.directory, outside)
    testbed.run("up").expect(0, "is ready")
    deploy(testbed)
    clients = [application(outside, name, VIP) for name in ("shop", "billing")]
    for client in clients:
        # Seven hosts share the machine's CPUs, and kbootstrap's own probes also send requests.
        client.interval, client.timeout = 0.5, 10.0
    with probing(clients[0]), probing(clients[1]):
        done = testbed.run("upgrade", "--to", NEWER, *PROBES, "--report", str(testbed.directory / "there.html"))
    require_unnoticed(report(testbed, done, "there"), *EDGE_PROBES)
    done.expect(0, f"runs Kubernetes {NEWER}")
    for client in clients:
        testbed.note(f"{client.name}: {client.summary(0)}")
        assert not client.failures()
    assert versions(testbed) == {NEWER}
    assert testbed.plan() == {}
