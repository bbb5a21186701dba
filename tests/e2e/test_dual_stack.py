"""A dual-stack cluster of three hosts: both IP families, and the failover of its IPv6 VIP."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import Options, standard
from tests.e2e.bed import Bed
from tests.e2e.conftest import PREFIX, BedFactory
from tests.e2e.drilling import DEFAULT_TIMEOUTS, REFUSED, drilled


@pytest.fixture(scope="module")
def bed(beds: BedFactory) -> Bed:
    subnet, options = IPv4Network("198.18.197.0/24"), Options(dual_stack=True)
    spec = standard(name=f"{PREFIX}dual", subnet=subnet, options=options, workers=0)
    made = beds(spec, {"groups": {"all": {"roles": ["worker"]}}})
    made.run("up").expect(0, "is ready")
    return made


def test_both_families_are_verified(bed: Bed) -> None:
    bed.require_converged()
    bed.note(bed.run("verify").expect().out.strip().splitlines()[-1])


def test_the_ipv6_vip_fails_over(bed: Bed) -> None:
    bed.write(DEFAULT_TIMEOUTS)
    outcome, results = drilled(bed, "vip-handover", "vip-holder-power-off")
    outcome.expect()
    for result in results:
        assert "api-new.ipv6" in str(result)


def test_a_family_is_not_removed(bed: Bed) -> None:
    bed.write({"network": None})
    bed.run("up").expect(REFUSED, "keeps the IP families")
    bed.write({})
