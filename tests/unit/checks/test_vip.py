"""The condition of `vip-held`, and waiting for it."""

from collections.abc import Collection, Mapping

import pytest

from kbootstrap.checks.check import ClusterCondition, ConditionFailure
from kbootstrap.checks.vip import KEEPALIVED, STATES, vip_condition
from kbootstrap.components.endpoint import keepalived
from kbootstrap.engine import checks
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.network.reachability import PeerPorts
from kbootstrap.facts.network.vrrp import VrrpStatus
from tests.support.golden.contexts import TOPOLOGIES

BACKUP = VrrpStatus({"kube_endpoint": "BACKUP"}, ())


def failure(
    holders: Collection[str],
    *,
    cut_off: Collection[str] = (),
    absent: Collection[str] = (),
    states: Mapping[str, VrrpStatus | None] | None = None,
    topology: str = "vip",
) -> ConditionFailure | None:
    condition = vip_condition(TOPOLOGIES[topology])
    assert condition is not None

    def value(name: str, fact: object) -> object:
        if isinstance(fact, PeerPorts):
            return dict.fromkeys(fact.peers, "blocked" if name in cut_off else "open")
        return (states or {}).get(name, BACKUP) if fact == STATES else name in holders

    queried = {name: facts for name, facts in condition.facts.items() if name not in absent}
    return condition.evaluate(
        {name: Facts({one: value(name, one) for one in facts}) for name, facts in queried.items()}
    )


def test_the_check_reads_the_installed_keepalived_unit() -> None:
    assert KEEPALIVED == keepalived.UNIT


def test_a_cluster_without_a_vip_has_no_condition() -> None:
    assert vip_condition(TOPOLOGIES["local"]) is None


def test_healthy_clusters() -> None:
    assert failure(["cp2"]) is None
    assert failure([], absent=["cp3"]) is None, "the host that --limit leaves out may be the holder"
    assert failure(["lb1", "cp1"], topology="lvs-dr") is None, "real servers have the address too"


@pytest.mark.parametrize(
    ("found", "words"),
    [
        (failure(["cp1", "cp3"]), "cp1, cp3 all hold the VIP 198.18.0.100"),
        (failure(["cp1"], cut_off=["w1"]), "w1 cannot connect to port 6443 of the VIP 198.18.0.100, which cp1 holds"),
    ],
)
def test_networks_that_cannot_have_a_vip(found: ConditionFailure, words: str) -> None:
    assert words in found.message
    assert "mode: local" in found.hint
    assert "address:" in found.hint


@pytest.mark.parametrize(
    ("found", "message"),
    [
        (failure([]), "no host holds the VIP 198.18.0.100"),
        (failure(["cp1"], states={"cp2": None}), "keepalived on cp2 is not running"),
        (
            failure(["cp1"], states={"cp2": VrrpStatus({"kube_endpoint": "FAULT"}, ("proxy_alive",))}),
            "keepalived on cp2 is in state FAULT (failing: proxy_alive)",
        ),
    ],
)
def test_an_unfinished_election_fails(found: ConditionFailure, message: str) -> None:
    assert found.message == message


def test_a_condition_must_hold_twice_in_a_row(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first host to start is the only holder for a moment, also where VRRP is filtered."""
    monkeypatch.setattr(checks, "POLL_SECONDS", 0)
    split = ConditionFailure("split", "")
    results = [None, split, None, None, split]
    condition = ClusterCondition({}, lambda _seen: results.pop(0), 0)
    assert checks.wait_for_condition(condition, {}, 60) is None
    assert results == [split]
    results.insert(0, None)
    assert checks.wait_for_condition(condition, {}, 0) == split
