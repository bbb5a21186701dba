"""A rotation with one control-plane host, whose clients all lose the API at each restart."""

from ipaddress import IPv4Network

from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.rotating import SECONDS
from tests.support.e2e.topology import LOCAL


def test_a_new_service_resolves_as_soon_as_the_rotation_ends(testbeds: TestbedFactory) -> None:
    testbed = testbeds(LOCAL.lab(f"{PREFIX}single", IPv4Network("198.18.63.0/24")), {**LOCAL.settings})
    testbed.run("up").expect()
    testbed.note(testbed.run("rotate", "all", "--yes", "--no-backup", timeout=SECONDS).expect().timing)
    verified = testbed.run("verify", "--live-only")
    if verified.code != 0:
        testbed.note(testbed.kubectl("--namespace=kube-system logs --selector=k8s-app=kube-dns --timestamps --tail=30"))
    verified.expect()
