"""Hosts outside `--limit` admit the run's hosts, and change nothing else."""

from dataclasses import replace

import pytest

from kbootstrap.engine.plan import Plan, Task
from kbootstrap.events import Event, Note
from kbootstrap.facts.fact import Facts
from kbootstrap.model.reference.openings import host_openings
from kbootstrap.operations.runner import firewall_peers
from kbootstrap.operations.runner.run import Run
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.request import Kind, Request
from tests.support.fakes import FakeConnection
from tests.support.firewall_facts import facts
from tests.support.settings.applications import behind_traefik
from tests.support.settings.firewalls import managed

CLUSTER = managed()
UP = builtin_playbook("up")


def test_only_the_selected_host_is_admitted_where_kbootstrap_has_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    before = replace(CLUSTER, hosts=CLUSTER.hosts[:1])
    peers = {name: FakeConnection(name) for name in ("cp1", "cp2")}
    seen = {id(peers["cp1"]): facts(host_openings(before, before.host("cp1"))), id(peers["cp2"]): facts()}
    monkeypatch.setattr(firewall_peers, "read_facts", lambda connection, _facts: seen[id(connection)])
    plan = firewall_peers.with_admissions(
        CLUSTER, Plan(UP, (Task("firewall", "w1", ()), Task("nodes", "w1", ()))), peers
    )
    assert [(task.phase, task.host) for task in plan.tasks] == [
        ("firewall", "w1"),
        ("firewall", "cp1"),
        ("nodes", "w1"),
    ]
    *added, _ = plan.tasks[1].changes[0].diff.splitlines()
    assert {line.split()[3] for line in added} == {"198.18.0.21/32"}


def test_excluded_hosts_are_left_alone_and_unreachable_ones_are_reported() -> None:
    events: list[Event] = []
    limit = ("w1", "!cp2")
    assert firewall_peers.firewall_peers(CLUSTER, UP, limit) == ["cp1", "cp3"]
    run = Run(CLUSTER, {}, Request(Kind.UP), None, events.append, limit=limit, peers={"cp1": FakeConnection()})
    firewall_peers.warn_of_absent_peers(run, UP)
    assert [event.host for event in events if isinstance(event, Note)] == ["cp3"]


@pytest.mark.parametrize(
    ("limit", "peers"), [(("lb1",), ["cp1", "w1"]), (("lb1", "!w1"), ["cp1"]), (("w1",), []), ((), [])]
)
def test_a_run_on_a_load_balancer_also_connects_the_nodes(limit: tuple[str, ...], peers: list[str]) -> None:
    assert firewall_peers.firewall_peers(behind_traefik(), UP, limit) == peers


def test_the_nodes_that_lack_it_admit_a_load_balancer_before_it_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    peers = {name: FakeConnection(name) for name in ("cp1", "w1")}
    monkeypatch.setattr(
        firewall_peers, "read_facts", lambda peer, facts: Facts(dict.fromkeys(facts, peer is peers["cp1"]))
    )
    plan = firewall_peers.with_admissions(behind_traefik(), Plan(UP, (Task("load-balancers", "lb1", ()),)), peers)
    assert [(task.phase, task.host) for task in plan.tasks] == [("edge-filter", "w1"), ("load-balancers", "lb1")]
    assert [change.title for change in plan.tasks[0].changes] == ["admit lb1 to the NodePorts"]
