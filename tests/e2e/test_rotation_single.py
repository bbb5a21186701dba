"""A rotation with one control-plane host, whose clients all lose the API at each restart."""

from ipaddress import IPv4Network

from tests.e2e.conftest import PREFIX, BedFactory
from tests.e2e.test_rotation import SECONDS
from tests.e2e.topology import LOCAL


def test_a_new_service_resolves_as_soon_as_the_rotation_ends(beds: BedFactory) -> None:
    bed = beds(LOCAL.lab(f"{PREFIX}single", IPv4Network("198.18.63.0/24")), {**LOCAL.settings})
    bed.run("up").expect()
    bed.note(bed.run("rotate", "all", "--yes", "--no-backup", timeout=SECONDS).expect().timing)
    verified = bed.run("verify", "--live-only")
    if verified.code != 0:
        bed.note(bed.kubectl("--namespace=kube-system logs --selector=k8s-app=kube-dns --timestamps --tail=30"))
    verified.expect()
