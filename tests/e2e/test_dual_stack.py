"""A dual-stack cluster of three hosts: both IP families, damage to IPv6 alone, and the failover of its IPv6 VIP."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import Options, standard
from tests.support.e2e.damage import Damage, write_data
from tests.support.e2e.drilling import REFUSED, drilled
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.repairs import UP, Case, blocked
from tests.support.e2e.testbed import DEFAULT_TIMEOUTS, Testbed

CASES = {
    "deleted tables": Case(  # kube-proxy restores its table at the next change of any Service
        Damage("cp2", "sleep 10; nft delete table ip6 kube-proxy; nft delete table ip6 flannel-ipv6"),
        ("IPv6 Services do not work", "no IPv6 egress"),
        UP,
    ),
    "deleted interface": Case(Damage("cp3", "ip link delete flannel-v6.1"), ("no IPv6 route to the pods",), UP),
    "blocked VXLAN": blocked("cp3", "input", "udp dport 8472", "cannot reach the CoreDNS pods", "over IPv6", ip="ip6"),
    "blocked VIP": blocked("cp1 cp2 cp3", "input", "tcp dport 6443", "at its IPv6 VIP", ip="ip6"),
}


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    subnet, options = IPv4Network("198.18.197.0/24"), Options(dual_stack=True)
    spec = standard(name=f"{PREFIX}dual", subnet=subnet, options=options, workers=0)
    made = testbeds(spec, {"groups": {"all": {"roles": ["worker"]}}})
    made.run("up").expect(0, "is ready")
    write_data(made)
    return made


def test_both_families_are_verified(testbed: Testbed) -> None:
    testbed.require_converged()
    testbed.note(testbed.run("verify").expect().out.strip().splitlines()[-1])


def test_the_ipv6_vip_fails_over(testbed: Testbed) -> None:
    testbed.write(DEFAULT_TIMEOUTS)
    outcome, results = drilled(testbed, "vip-handover", "vip-holder-power-off")
    outcome.expect()
    for result in results:
        assert "api-new.ipv6" in str(result)


@pytest.mark.parametrize("name", CASES)
def test_damage_to_ipv6_alone_is_reported(testbed: Testbed, name: str) -> None:
    CASES[name].run(testbed)


def test_a_family_is_not_removed(testbed: Testbed) -> None:
    testbed.write({"network": None})
    testbed.run("up").expect(REFUSED, "keeps the IP families")
    testbed.write({})
