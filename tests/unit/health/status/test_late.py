"""A late answer is asked for again, and is then unknown: no quorum is lost by a timeout, and no data put at risk."""

from dataclasses import replace
from itertools import product
from types import SimpleNamespace

import pytest

from kbootstrap.facts.fact import Facts, Unknown
from kbootstrap.facts.installed.etcd import EtcdStatus
from kbootstrap.facts.installed.health import Health, HealthResult
from kbootstrap.facts.kubernetes.dns import DnsEndpoints
from kbootstrap.facts.kubernetes.leases import LeaseAges
from kbootstrap.facts.kubernetes.nodes import ApiState, Replicas
from kbootstrap.facts.system.restarts import LastError
from kbootstrap.facts.system.units import UnitState
from kbootstrap.health.status.status import second_facts
from kbootstrap.hosts import gather
from tests.support.status.basic import CLUSTER, MEMBERS, STOPPED, everywhere, fact_of, problems, status
from tests.support.status.runtime import DNS_PODS, fact, seen

MEMBER = fact_of("cp1", EtcdStatus)
TIMED_OUT = HealthResult(0, 2.0, "Operation timed out after 2001 milliseconds with 0 bytes received")


def asked_again(**changed):
    return {
        name: [fact for fact in facts if not isinstance(fact, LastError)]
        for name, facts in second_facts(CLUSTER, seen(changed)).items()
        if facts
    }


def test_only_late_answers_are_asked_for_again():
    kubelet = fact("w1", Health, "10248")
    assert asked_again() == {}
    assert asked_again(w1={kubelet: TIMED_OUT}) == {"w1": [kubelet]}
    assert asked_again(w1={kubelet: HealthResult(0, 0.0, "Couldn't connect to server")}) == {"w1": []}
    assert MEMBER in asked_again(cp2={MEMBER: None})["cp2"]
    assert asked_again(cp2={MEMBER: None, UnitState("etcd.service"): STOPPED}) == {}


@pytest.mark.parametrize(
    ("stopped", "has_leader", "again"), [("cp2", False, True), ("cp2 cp3", True, True), ("cp2 cp3", False, False)]
)
def test_the_api_is_not_asked_again_while_too_few_members_run(stopped, has_leader, again):
    kubelet, endpoint = fact("w1", Health, "10248"), fact("w1", Health, "readyz")
    changed = {name: {MEMBER: None, UnitState("etcd.service"): STOPPED} for name in stopped.split()}
    for name in {*MEMBERS} - {*changed}:
        member = seen({})[name][MEMBER]
        changed[name] = {MEMBER: member if has_leader else replace(member, leader=0), LeaseAges(): None}
    asked = asked_again(**changed, w1={kubelet: TIMED_OUT, endpoint: TIMED_OUT})
    assert (kubelet in asked["w1"], endpoint in asked["w1"]) == (True, again)
    assert (LeaseAges() in asked.get("cp1", ())) == again


def test_other_apiservers_stand_in_for_the_first():
    assert asked_again(cp1={LeaseAges(): None}) == {name: [LeaseAges()] for name in MEMBERS}


@pytest.mark.parametrize(
    ("ready", "listed", "again"), [(2, None, True), (2, {}, True), (2, DNS_PODS, False), (0, {}, False)]
)
def test_the_endpoints_of_ready_dns_pods_are_listed_again_if_no_host_got_them(ready, listed, again):
    changed = {DnsEndpoints(): listed, ApiState(): replace(seen({})["cp1"][ApiState()], dns=Replicas(2, ready))}
    assert (DnsEndpoints() in asked_again(cp1=changed).get("cp2", ())) == again


def test_no_fact_is_read_a_third_time(monkeypatch):
    reads = []
    monkeypatch.setattr(gather, "read_facts", lambda *_, patient: reads.append(patient) or Facts({MEMBER: None}))
    first = gather.GatheredFacts({"cp1": Facts()}, {})
    gather.follow_up(CLUSTER, {"cp1": SimpleNamespace(name="cp1")}, first, lambda _facts: {"cp1": [MEMBER]})
    assert reads == [True]


def test_a_ready_api_overrules_late_members():
    assert problems(status({name: {MEMBER: None} for name in MEMBERS})) == []


def test_a_late_member_is_reported_with_the_reason():
    changed = everywhere(Health, TIMED_OUT)
    changed["cp1"][MEMBER] = Unknown(None, "context deadline exceeded")
    [problem] = (one for one in problems(status(changed)) if "its etcd member" in one.message)
    assert (problem.where, problem.code) == ("cp1", "state-unknown")
    assert problem.message.endswith("has not responded (context deadline exceeded)")


@pytest.mark.parametrize(("late", "lost"), [*product(["cp1", "cp1 cp2", "cp1 cp2 cp3"], ["", "w1", "cp3"])])
def test_timeouts_lose_no_quorum(late, lost):
    changed = everywhere(Health, TIMED_OUT)
    for name in late.split():
        changed[name][MEMBER] = None
    report = problems(status(changed, unreachable=(*lost.split(),)))
    assert "state-unknown" in {problem.code for problem in report}
    assert not [problem for problem in report if problem.code.startswith("etcd-") or problem.code.startswith("unit-")]
    assert not [command for problem in report for command in problem.commands if command[0] in ("recover", "restore")]
