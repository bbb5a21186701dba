"""The order in which several hosts are removed, and which hosts are queried meanwhile."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from kbootstrap.events import ignore
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import Member, MemberState
from kbootstrap.workflows.guards.context import GuardContext
from kbootstrap.workflows.nodes import remove as workflow
from kbootstrap.workflows.nodes.assessment import NodeAssessment, NodeRequest
from tests.fakes import FakeConnection
from tests.unit.workflows.rollouts import ctx

CLUSTER = ctx(3, 1)


class World:
    """Set up a cluster in which cp3 is dead. Records the actions, and the hosts through which etcd is queried."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.done: list[str] = []
        self.alive = ("cp2", "w1")
        self.dead = {"cp3": MemberState.UNREACHABLE}
        for name in (
            "converge",
            "connect_reachable",
            "hold_lock",
            "assess_and_disarm",
            "decommission",
            "remove_members",
            "delete_nodes",
        ):
            monkeypatch.setattr(workflow, name, getattr(self, name))
        self.forgotten: list[str] = []
        monkeypatch.setattr(workflow, "end_maintenance", lambda _rest, _hosts, names: self.forgotten.extend(names))

    def converge(self, rest: Cluster, *_arguments: object, before: Any, **_named: object) -> None:
        before(rest, {host.name: FakeConnection(host.name) for host in rest.hosts}, SimpleNamespace(run="r"))

    @contextmanager
    def connect_reachable(
        self, _cluster: Cluster, hosts: Collection[Any]
    ) -> Iterator[tuple[dict[str, object], dict[str, object]]]:
        yield {host.name: FakeConnection(host.name) for host in hosts if host.name != "cp3"}, {}

    @contextmanager
    def hold_lock(self, *_arguments: object) -> Iterator[None]:
        yield

    def assess_and_disarm(
        self, _cluster: Cluster, _hosts: object, _failures: object, order: NodeRequest, _emit: object
    ) -> NodeAssessment:
        there = [
            Member(host.name, self.dead.get(host.name, MemberState.HEALTHY), id=n)
            for n, host in enumerate(CLUSTER.etcd_members)
        ]
        return NodeAssessment(order, tuple(there), alive=self.alive, stale=(), problems=())

    def decommission(self, ctx: GuardContext, _connections: object, *, graceful: bool) -> None:
        how = f"departs by {' '.join(sorted(ctx.connections))}" if graceful else "is reset"
        self.done.append(f"{ctx.host.name} {how}")

    def remove_members(
        self, _cluster: Cluster, connections: Mapping[str, object], names: set[str], _emit: object
    ) -> None:
        self.done.append(f"{' '.join(names)} leaves etcd by {' '.join(sorted(connections))}")

    def delete_nodes(self, _cluster: Cluster, _connections: object, names: Collection[str], _emit: object) -> None:
        self.done.append(f"no nodes {' '.join(names)}")


@pytest.mark.parametrize("names", [("cp3", "cp2"), ("cp2", "cp3")])
def test_a_dead_member_leaves_before_a_live_one(names: tuple[str, ...], monkeypatch: pytest.MonkeyPatch) -> None:
    """The live member is queried too: with two members left, the quorum needs both."""
    world = World(monkeypatch)
    order = NodeRequest(names, removes=True, gone=True)
    workflow.remove(CLUSTER, NodeAssessment(order, (), (), (), ()), ignore)
    assert world.done == ["cp3 leaves etcd by cp1 cp2 w1", "cp2 is reset", f"no nodes {' '.join(names)}"]
    assert world.forgotten == [*names]


def test_a_removed_host_is_not_queried_for_the_next_removal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its binaries are gone. A host that was already reset, like cp2 in the second run, is not queried either."""
    order = NodeRequest(("cp2", "w1"), removes=True)
    world = World(monkeypatch)
    world.dead = {}
    workflow.remove(CLUSTER, NodeAssessment(order, (), (), (), ()), ignore)
    assert world.done[:2] == ["w1 departs by cp1 cp2 cp3 w1", "cp2 departs by cp1 cp2 cp3"]
    world.alive = ("w1",)
    workflow.remove(CLUSTER, NodeAssessment(order, (), (), (), ()), ignore)
    assert world.done[3:5] == ["w1 departs by cp1 cp3 w1", "cp2 departs by cp1 cp2 cp3"]
