"""The order in which a running host is removed, and which changes are not undone."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from types import SimpleNamespace

import pytest

from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import CheckFailed, PreflightFailed
from kbootstrap.events import Event, Note
from kbootstrap.facts.system.paths import PathStat, PathState
from kbootstrap.guards.catalogue import GUARDS
from kbootstrap.guards.context import GuardContext
from kbootstrap.operations.nodes import decommissioning
from kbootstrap.operations.nodes.decommissioning import decommission, require_keys_elsewhere
from kbootstrap.operations.reset.target import Purpose, ResetOptions
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki.encryption import ensure_key
from kbootstrap.pki.rotation import add_readers
from kbootstrap.records.request import Kind, Request
from kbootstrap.transport.connection import Connection
from tests.support.guards.stage import Stage
from tests.support.responses import failed, ok, printed
from tests.support.rollouts import ctx

CLUSTER = ctx(3, 1)
KEYS = ensure_key()


class World:
    """Record the actions. Guards would normally undo theirs afterward."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, known: bool = True, drains: bool = True) -> None:
        self.done: list[str] = []
        self.events: list[Event] = []
        self.drains = drains
        self.keys = {host.name: KEYS for host in CLUSTER.control_planes}
        self.stage = Stage(CLUSTER)
        self.stage.expect(".*/api/v1/nodes/.*", printed(ok({"kind": "Node"}) if known else failed(404)))
        monkeypatch.setattr(decommissioning, "GUARDS", {name: self.guard(name) for name in GUARDS})
        monkeypatch.setattr(
            decommissioning, "remove_members", lambda _cluster, _hosts, leaving, _emit: self.done.append("etcd")
        )
        monkeypatch.setattr(decommissioning, "read_facts", self.read)
        monkeypatch.setattr(decommissioning, "plan_reset", self.plan_reset)
        monkeypatch.setattr(
            decommissioning,
            "script_stage",
            lambda plan: SimpleNamespace(plan=plan, apply=lambda *_: self.done.append(plan)),
        )

    def plan_reset(self, _cluster: object, own: Sequence[str], _options: ResetOptions) -> SimpleNamespace:
        leftovers = dict.fromkeys(own, ("/srv (volumes)",))
        return SimpleNamespace(plan=f"reset {' '.join(own)}", read_leftovers=lambda _hosts: leftovers)

    def read(self, host: Connection, facts: Sequence[object]) -> dict[object, object]:
        file = PathStat("file", content=self.keys.get(host.name, KEYS).content)
        return {fact: isinstance(fact, PathState) and file for fact in facts}

    def depart(self, host: str, *, graceful: bool = True, purpose: Purpose = Purpose.REMOVE) -> None:
        ctx = self.stage.ctx(host)
        run = Run(CLUSTER, ctx.connections, Request(Kind.NODE_REMOVE), new_owner("node remove"), self.events.append)
        decommission(run, ctx, ResetOptions(purpose, "run"), graceful=graceful)

    def guard(self, name: str) -> Callable[[GuardContext], AbstractContextManager[None]]:
        @contextmanager
        def held(_ctx: GuardContext) -> Iterator[None]:
            if name == "drained" and not self.drains:
                raise CheckFailed("could not be drained")
            self.done.append(name)
            yield
            self.done.append(f"{name} no longer")

        return held


def test_clients_and_pods_move_first_and_guards_are_not_undone(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch)
    world.depart("cp3")
    assert world.done == ["drained", "out-of-lvs", "vips-moved", "apiserver-stopped", "etcd", "reset cp3"]


def test_only_a_removal_reports_what_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch)
    world.depart("w1", purpose=Purpose.REPLACE)
    assert world.events == []
    world.depart("w1")
    assert world.events == [Note("left on the host:\n  /srv (volumes)", "w1")]


def test_a_host_that_cannot_be_drained_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch, drains=False)
    with pytest.raises(CheckFailed):
        world.depart("w1")
    assert world.done == []


def test_a_run_interrupted_after_the_node_was_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch, known=False)
    world.depart("w1")
    assert "drained" not in world.done
    assert world.done[-1] == "reset w1"


def test_a_host_that_is_gone_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch)
    world.depart("cp3", graceful=False)
    assert world.done == ["etcd", "reset cp3"]


def test_a_host_with_the_last_copy_of_an_encryption_key_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch)
    world.keys["cp3"] = add_readers(ensure_key(), KEYS)
    with pytest.raises(PreflightFailed, match="no other control-plane host has all its encryption keys"):
        require_keys_elsewhere(CLUSTER, CLUSTER.host("cp3"), world.stage.hosts)
    world.keys["cp1"] = world.keys["cp3"]
    require_keys_elsewhere(CLUSTER, CLUSTER.host("cp3"), world.stage.hosts)
