"""`up` ends with the health check of `status`."""

from types import SimpleNamespace

import pytest

from kbootstrap.errors import InvalidInput, Unhealthy
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.baseline import DriftedFiles
from kbootstrap.facts.kubernetes.dns import DnsEndpoints
from kbootstrap.facts.network.dns import ClusterDns, DnsResponse
from kbootstrap.facts.network.pod_network import FirstCniConfig
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.health import ready
from kbootstrap.health.status import new_service
from kbootstrap.hosts.gather import GatheredFacts
from tests.support.status.basic import CLUSTER, NOW
from tests.support.status.operations import MIXED, recorded
from tests.support.status.runtime import DNS_PODS, fact, seen

BROKEN = {"w1": {fact("w1", Succeeds, "kube-proxy"): False}}


def simulate(monkeypatch, readings):
    """Return the list of pauses. The hosts return the readings in order, then repeat the last one."""
    slept = []
    monkeypatch.setattr("time.monotonic", lambda: sum(slept))
    monkeypatch.setattr("time.sleep", slept.append)
    monkeypatch.setattr(ready, "datetime", SimpleNamespace(now=lambda _zone: NOW))
    monkeypatch.setattr(ready, "PAUSE_SECONDS", 30)
    monkeypatch.setattr(
        ready,
        "gather_facts_over",
        lambda *_, **__: GatheredFacts(seen(readings[min(len(slept), len(readings) - 1)]), {}),
    )
    monkeypatch.setattr(ready, "complete_facts", lambda _cluster, _connections, gathered: gathered)
    return slept


def finish(monkeypatch, readings, hosts=("cp1", "cp2", "cp3", "w1"), changes=1, skipped=None):
    slept = simulate(monkeypatch, readings)
    facts = dict.fromkeys(hosts, Facts())
    plan_ctx = SimpleNamespace(contexts=facts, seen=facts, plan=SimpleNamespace(changes=changes), skipped=skipped)
    with ready.require_healthy_after(CLUSTER, {}, plan_ctx, lambda _: None):
        pass
    return sum(slept)


def test_a_healthy_cluster_is_not_waited_for(monkeypatch):
    assert finish(monkeypatch, [{}]) == 0


def test_transient_problems_are_waited_for(monkeypatch):
    assert finish(monkeypatch, [BROKEN, BROKEN, {}]) == 60


def test_run_without_changes_is_checked_too_and_retries_a_bad_reading(monkeypatch):
    assert finish(monkeypatch, [BROKEN, {}], changes=0) == 30
    with pytest.raises(Unhealthy):
        finish(monkeypatch, [BROKEN], changes=0)


def test_persistent_problem_fails_the_run_with_advice(monkeypatch):
    with pytest.raises(Unhealthy) as raised:
        finish(monkeypatch, [BROKEN])
    [problem] = raised.value.problems
    assert problem.text == "w1: kube-proxy's rules are missing: Services do not work here"
    assert (problem.hint, raised.value.exit_code) == ("`kbootstrap up` repairs it", 7)


def test_problems_that_waiting_cannot_fix_fail_quickly(monkeypatch):
    drifted = {"w1": {fact("w1", DriftedFiles): {"/etc/x": "missing"}}}
    with pytest.raises(Unhealthy):
        finish(monkeypatch, [drifted, drifted, {}])


def test_limited_run_checks_only_its_own_hosts(monkeypatch):
    assert finish(monkeypatch, [BROKEN], hosts=("cp1",)) == 0
    with pytest.raises(Unhealthy):
        finish(monkeypatch, [BROKEN], hosts=("w1",))


@pytest.mark.parametrize(("changes", "exit_code"), [(0, 3), (1, 7)])
def test_a_run_that_has_skipped_a_broken_file_fails_at_its_end(monkeypatch, changes, exit_code):
    with pytest.raises((InvalidInput, Unhealthy)) as raised:
        finish(monkeypatch, [{}], changes=changes, skipped=InvalidInput("a typo"))
    assert raised.value.exit_code == exit_code


def test_an_unfinished_upgrade_does_not_fail_a_repair(monkeypatch):
    assert finish(monkeypatch, [MIXED | recorded("upgrade --to 1.37.1")]) == 0


def work(monkeypatch, readings, stale=0):
    """End another operation. CoreDNS resolves none of the first `stale` new Services."""
    slept, scripts = simulate(monkeypatch, readings), []
    cp1 = SimpleNamespace(name="cp1", run_script=lambda script: scripts.append(script) or SimpleNamespace(ok=True))

    def read(_connection, wanted):
        if wanted == DnsEndpoints():
            return DNS_PODS
        return (DnsResponse("host", "10.244.0.2", "cp1", 3 * (len(scripts) <= stale)),)

    monkeypatch.setattr(new_service, "read_fact", read)
    try:
        ready.require_working(CLUSTER, {"cp1": cp1}, lambda _: None)
    finally:
        assert not scripts or "delete namespaces" in scripts[-1]
    return len(slept)


def test_other_operations_wait_for_dns_but_not_for_a_host_with_a_fault_of_its_own(monkeypatch):
    lost = {"w1": {fact("w1", ClusterDns): (DnsResponse("host", "10.96.0.10", None, None),)}}
    assert work(monkeypatch, [{"w1": BROKEN["w1"] | lost["w1"]}]) == 0
    assert work(monkeypatch, [lost, {}], stale=1) == 2
    for reading, stale, code in ((lost, 0, "dns-service-unreachable"), ({}, 99, "dns-stale")):
        with pytest.raises(Unhealthy) as raised:
            work(monkeypatch, [reading], stale)
        assert [problem.code for problem in raised.value.problems] == [code]


@pytest.mark.parametrize("changes", [0, 1])
def test_what_a_run_may_not_have_caused_only_warns(monkeypatch, changes):
    overridden = {"w1": {fact("w1", FirstCniConfig): ("05-other.conf", "{}")}}
    assert finish(monkeypatch, [overridden], changes=changes) == 0
    assert [problem.code for problem in ready.persistent_failures(CLUSTER, {})] == ["pod-network-overridden"]
    assert ready.persistent_failures(CLUSTER, {}, ends_run=True) == []
