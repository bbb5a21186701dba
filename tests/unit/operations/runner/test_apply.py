"""Checks and guards of a task: gates and guards apply to serving hosts, and `--no-drain` skips some."""

from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import cast

import pytest

from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.checks.catalogue import CHECKS, CheckContext
from kbootstrap.checks.check import Check
from kbootstrap.components.context import HostContext
from kbootstrap.engine.lock import LockOwner
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.events import ignore
from kbootstrap.guards.context import GuardContext
from kbootstrap.operations.runner import stages
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import playbook_stage
from kbootstrap.operations.upgrade.upgrade import DRAIN_GUARDS
from kbootstrap.planning.artifacts import ClusterArtifacts
from kbootstrap.planning.planner import PlanContext
from kbootstrap.records.request import Kind, Request
from kbootstrap.steps.step import Change
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.local_host import LocalConnection

CLUSTER = TOPOLOGIES["vip"]
PHASE = Phase(
    phase="nodes",
    rolling=True,
    checks=("etcd-healthy",),
    gates=("node-ready",),
    guards=("no-new-failures", "drained", "out-of-balancers"),
)
OWNER = LockOwner("me@here", "20261121-064233-ab12", "upgrade 1.36.4 -> 1.37.1", "2026-11-21T06:42:33+00:00")
RESTART = Change("restart", "true", "fingerprint", disrupts=True)


class Log(list[str]):
    """The recorded events, in order."""

    def check(self, name: str) -> object:
        def make(scope: CheckContext) -> Check:
            self.append(f"{name} {scope.host.name}")
            return Check(name, "true", deadline=1)

        return make

    def guard(self, name: str) -> object:
        @contextmanager
        def held(ctx: GuardContext) -> Iterator[None]:
            self.append(f"{name} {ctx.host.name} of {ctx.run}")
            yield

        return held


@pytest.fixture
def log(monkeypatch: pytest.MonkeyPatch) -> Log:
    found = Log()
    monkeypatch.setattr(stages, "CHECKS", {name: found.check(name) for name in CHECKS})
    monkeypatch.setattr(stages, "GUARDS", {name: found.guard(name) for name in PHASE.guards})
    return found


def run(task: Task, *, without: frozenset[str] = frozenset()) -> None:
    host = LocalConnection(task.host)
    ctx = SimpleNamespace(cluster=CLUSTER, host=CLUSTER.host(task.host), signing_key=None)
    contexts = cast(dict[str, HostContext], {task.host: ctx})
    plan_ctx = PlanContext(
        contexts,
        Plan(Playbook(name="some", phases=(PHASE,)), (task,)),
        ClusterArtifacts(cast(ReleaseSet, None), {}, {}, {}),
    )
    started = Run(CLUSTER, {task.host: host}, Request(Kind.UPGRADE), OWNER, ignore, skipped_guards=without)
    playbook_stage(started, CLUSTER, plan_ctx).apply(started, plan_ctx.plan)


def test_a_serving_host_gets_guards_and_gates(log: Log) -> None:
    run(Task("nodes", "w1", (RESTART,), serving=True))
    guards = [f"{name} w1 of {OWNER.run}" for name in PHASE.guards]
    assert log == [*guards, "etcd-healthy w1", "node-ready w1"]


def test_a_host_that_is_not_serving_only_gets_checks(log: Log) -> None:
    run(Task("nodes", "w1", (RESTART,), serving=False))
    assert log == ["etcd-healthy w1"]


def test_no_drain_keeps_the_other_guards_and_the_gates(log: Log) -> None:
    run(Task("nodes", "w1", (RESTART,), serving=True), without=DRAIN_GUARDS)
    assert log == [f"no-new-failures w1 of {OWNER.run}", "etcd-healthy w1", "node-ready w1"]
