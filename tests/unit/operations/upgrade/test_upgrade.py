"""What an upgrade rejects before it changes anything, and what it plans otherwise."""

import json
import secrets
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import cast

import pytest

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.endpoint.keepalived import ENDPOINT_VIP
from kbootstrap.components.etcd.unknown_hosts import NODES
from kbootstrap.engine.journal import JournalEntry
from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import InvalidInput, PreflightFailed
from kbootstrap.events import Event, Note
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.maintenance import Maintenance
from kbootstrap.facts.installed.versions import BinaryVersions
from kbootstrap.facts.kubernetes.deprecations import METRIC, DeprecatedRequests
from kbootstrap.facts.kubernetes.nodes import ApiView, NodeState
from kbootstrap.formats import to_value
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.skew import Installed, with_version
from kbootstrap.model.versions import Version
from kbootstrap.operations.runner.preconditions import Prospect, require_preconditions
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.upgrade import compatibility, upgrade
from kbootstrap.operations.upgrade.target import JOURNAL
from kbootstrap.operations.upgrade.upgrade import NO_DRAIN_WARNING, Rollout, Upgrade, UpgradeOptions
from kbootstrap.planning.artifacts import ClusterArtifacts
from kbootstrap.planning.planner import PlanContext
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.versions import ETCD_VERSION, VERSIONS
from kbootstrap.steps.effects import Restarts
from kbootstrap.steps.step import Change
from tests.fakes import FakeConnection
from tests.unit.guards.stage import BOUNDARY, expect_facts
from tests.unit.workflows.rollouts import ctx, everywhere, tasks_of

OLD, NEW = Version(1, 36, 4), Version(1, 37, 1)
REQUEST_METRIC = (
    '{metric}{{group="{group}",removed_release="{removed}",resource="flowschemas",subresource="",version="v1"}} 1\n'
)


class World:
    """Three control-plane hosts and two workers with these versions and deprecated API requests."""

    def __init__(
        self,
        there: Installed | None = None,
        *,
        control_planes: int = 3,
        journal: Mapping[str, list[JournalEntry]] | None = None,
    ) -> None:
        self.cluster = ctx(control_planes, 2)
        self.there = there or everywhere(self.cluster, OLD)
        self.hosts = {host.name: FakeConnection(host.name) for host in self.cluster.hosts}
        self.unreachable: set[str] = set()
        self.maintenance: dict[str, Maintenance] = {}
        self.api_responds = True
        self.restarts_etcd = False
        self.counted: dict[str, str] = {}
        self.events: list[Event] = []
        self.planned: list[Cluster] = []
        for name, host in self.hosts.items():
            lines = "".join(f"{json.dumps(to_value(entry))}\n" for entry in (journal or {}).get(name, []))
            expect_facts(host, {JOURNAL: lines.encode()})

    def count(self, name: str, removed: str, group: str = "flowcontrol.apiserver.k8s.io") -> None:
        self.counted[name] = self.counted.get(name, "") + REQUEST_METRIC.format(
            metric=METRIC, group=group, removed=removed
        )

    def plan(self, options: UpgradeOptions) -> Rollout:
        for host in self.cluster.control_planes:
            fact = DeprecatedRequests(kubectl(f"--server=https://{host.address}:6443"))
            expect_facts(self.hosts[host.name], {fact: self.counted.get(host.name, "").encode()})
        operation, cluster = Upgrade(options), replace(self.cluster, away=frozenset(self.maintenance))
        connections = {name: self.hosts[name] for name in self.present}
        limit = (*options.limit, *(f"!{name}" for name in cluster.away))
        run = Run(
            cluster,
            connections,
            operation.request,
            new_owner("upgrade"),
            self.events.append,
            limit=limit,
            maintenance=self.maintenance,
        )
        proposal = operation.propose(run)
        require_preconditions(Prospect(proposal.run, proposal.plan, facts={}))
        return proposal.summary.rollout

    def queried_hosts(self) -> list[str]:
        return [name for name, host in self.hosts.items() if any("/metrics" in line for line in host.commands)]

    # Fakes for the functions that read real hosts.

    @property
    def present(self) -> list[str]:
        return [name for name in self.hosts if name not in {*self.unreachable, *self.maintenance}]

    def gather_and_preflight(self, *_arguments: object) -> dict[str, Facts]:
        seen = {
            host: {part: BinaryVersions(found, found) for part, found in parts.items()}
            for host, parts in self.there.items()
            if host in self.present
        }
        nodes = (
            NodeState(name, datetime.now(UTC), str(parts["kubelet"]), "True", "", True)
            for name, parts in self.there.items()
        )
        api = ApiView(tuple(nodes), ()) if self.api_responds else None
        return {
            host: Facts({VERSIONS: parts, ETCD_VERSION: {}, ENDPOINT_VIP: None, NODES: api})
            for host, parts in seen.items()
        }

    def build_plan(self, scope) -> PlanContext:
        cluster, playbook, connections = scope.cluster, scope.playbook, scope.targets
        self.planned.append(cluster)
        tasks = tuple(
            task for task in tasks_of(cluster, playbook, self.there, cluster.kubernetes) if task.host in connections
        )
        restart = Change("restart etcd.service", "", "", disrupts=True, effects=frozenset({Restarts("etcd.service")}))
        tasks = tuple(
            replace(task, changes=(restart,)) if self.restarts_etcd and task.phase == "etcd" else task for task in tasks
        )
        return PlanContext({}, Plan(playbook, tasks), cast(ClusterArtifacts, None))


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    return in_place(World(), monkeypatch)


def in_place(made: World, monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setattr(secrets, "token_hex", lambda _bytes: BOUNDARY)
    monkeypatch.setattr(upgrade, "check_components", lambda scope: scope)
    for name in ("gather_and_preflight", "build_plan"):
        monkeypatch.setattr(upgrade, name, getattr(made, name))
    return made


def half_done() -> Installed:
    cluster = ctx(3, 2)
    return with_version(everywhere(cluster, OLD), ["cp1", "cp2", "cp3"], ["kube-apiserver"], NEW)


def test_the_plan_is_for_the_target(world: World) -> None:
    rollout = world.plan(UpgradeOptions(target=NEW))
    assert (rollout.route.origin, rollout.route.target) == (OLD, NEW)
    assert world.planned[0].kubernetes == NEW
    assert rollout.plan.playbook.name == "upgrade"
    assert rollout.stages[-1].installed == everywhere(world.cluster, NEW)
    assert [stage.violations for stage in rollout.stages] == [()] * len(rollout.stages)


def test_the_target_defaults_to_the_inventorys_version(world: World) -> None:
    world.cluster = replace(world.cluster, kubernetes=NEW)
    assert world.plan(UpgradeOptions()).route.target == NEW


def test_a_cluster_at_the_target_has_no_changes(world: World) -> None:
    rollout = world.plan(UpgradeOptions())
    assert (rollout.plan.changes, rollout.stages) == (0, ())


@pytest.mark.parametrize(
    ("target", "drain", "warnings"), [(NEW, False, 1), (NEW, True, 0), (Version(1, 36, 9), False, 0)]
)
def test_a_minor_upgrade_without_draining_gets_a_warning(
    target: Version, drain: bool, warnings: int, world: World
) -> None:
    assert world.plan(UpgradeOptions(target=target, drain=drain)).route.target == target
    assert [event for event in world.events if isinstance(event, Note)] == [
        Note(NO_DRAIN_WARNING, level="warning")
    ] * warnings


def test_skipped_minor_is_refused_before_any_query(world: World) -> None:
    with pytest.raises(InvalidInput, match=r"upgrade 1\.36\.4 -> 1\.37\.\d+ -> 1\.38\.0"):
        world.plan(UpgradeOptions(target=Version(1, 38, 0)))
    assert (world.planned, world.queried_hosts()) == ([], [])


def test_rollback_uses_the_version_in_the_journals(monkeypatch: pytest.MonkeyPatch) -> None:
    ran = JournalEntry("r1", "2026-11-21T03:46:41+00:00", "root@vm", f"upgrade {OLD} -> {NEW}", "ok")
    world = in_place(World(everywhere(ctx(3, 2), NEW), journal={"w2": [ran]}), monkeypatch)
    rollout = world.plan(UpgradeOptions(rollback=True))
    assert (rollout.route.target, rollout.plan.playbook.name) == (OLD, "downgrade")
    assert world.queried_hosts() == []  # APIs removed in the newer version exist in the older one


def test_rollback_of_an_interrupted_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    ran = JournalEntry("r1", "2026-11-21T03:46:41+00:00", "root@vm", f"upgrade {OLD} -> {NEW}", "failed")
    world = in_place(World(half_done(), journal={"cp1": [ran]}), monkeypatch)
    rollout = world.plan(UpgradeOptions(rollback=True))
    assert [stage.phase for stage in rollout.stages] == ["apiservers"] * 3


def test_rollback_without_history_is_refused(world: World) -> None:
    with pytest.raises(InvalidInput) as caught:
        world.plan(UpgradeOptions(rollback=True))
    assert caught.value.hint == "specify the version: `upgrade --to`"


def test_removed_apis_in_use_are_refused_by_name(world: World) -> None:
    world.count("cp1", "1.37")
    world.count("cp3", "1.37")
    world.count("cp3", "1.37", group="other.k8s.io")
    world.count("cp2", "1.38")
    with pytest.raises(PreflightFailed) as caught:
        world.plan(UpgradeOptions(target=NEW))
    assert [problem.message for problem in caught.value.problems] == [
        "flowschemas in flowcontrol.apiserver.k8s.io/v1, removed in 1.37",
        "flowschemas in other.k8s.io/v1, removed in 1.37",
    ]
    assert "--accept-removed-apis" in (caught.value.hint or "")
    assert world.planned == []


def test_an_add_on_that_does_not_run_on_the_target_is_named(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compatibility, "incompatible_addons", lambda _addons, target: [("old", f"before {target}")])
    with pytest.raises(PreflightFailed) as caught:
        world.plan(UpgradeOptions(target=NEW))
    assert [problem.message for problem in caught.value.problems] == [f"old needs Kubernetes before {NEW}"]
    assert world.planned == []


def test_removed_apis_may_be_accepted(world: World) -> None:
    world.count("cp2", "1.37")
    assert world.plan(UpgradeOptions(target=NEW, accept_removed_apis=True)).plan.changes
    [note] = [event for event in world.events if isinstance(event, Note)]
    assert (note.level, "removed in 1.37.1: flowschemas" in note.text) == ("warning", True)


@pytest.mark.parametrize(
    ("removed", "target"), [("1.38", NEW), ("1.37", Version(1, 36, 9)), ("1.40", NEW), ("2.0", NEW)]
)
def test_apis_that_the_target_still_has_are_ignored(removed: str, target: Version, world: World) -> None:
    world.count("cp1", removed)
    world.plan(UpgradeOptions(target=target))
    assert world.events == []


def test_route_that_would_violate_the_skew_policy_is_refused(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upgrade, "builtin_playbook", lambda _name: builtin_playbook("downgrade"))
    with pytest.raises(PreflightFailed) as caught:
        world.plan(UpgradeOptions(target=NEW))
    assert "would violate the version skew policy" in caught.value.message
    assert caught.value.problems[0].message.startswith("after workers on w1: kubelet 1.37.1 on w1 is newer than")
