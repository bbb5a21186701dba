"""Test fixture for drills: a steady cluster of fake hosts."""

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, cast

from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Drill, Fault, Rule
from kbootstrap.drills.model.losses import nothing
from kbootstrap.drills.model.measure import READS, no_failures
from kbootstrap.drills.model.timeline import Timeline
from kbootstrap.drills.power.power import Power
from kbootstrap.drills.run.state import DrillState
from kbootstrap.engine.lock import LockOwner
from kbootstrap.events import Event
from kbootstrap.health.status.status import Status
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.recording import Observation, Recording
from kbootstrap.probes.samples import Failure, Samples, Track
from kbootstrap.transport.connection import Connection
from tests.support.fakes import FakeConnection
from tests.support.golden.contexts import TOPOLOGIES

VIP = TOPOLOGIES["vip"]
OWNER = LockOwner("me@here", "20261121-101500-abcd", "drill run test", "2026-11-21T10:15:00+00:00")

ARM = re.compile(r"set -eu\numask 077\nmkdir -p /var/lib/kbootstrap/drill\n.*systemd-run .*", re.DOTALL)
HEAL = re.compile(r"set -u\n\[ -e /var/lib/kbootstrap/drill/undo.sh \].*", re.DOTALL)


def status(cluster: Cluster = VIP) -> Status:
    """A steady cluster: cp1 leads everything, and it or lb1 holds the VIP."""
    members = {host.name: number + 1 for number, host in enumerate(cluster.etcd_members)}
    statuses = {name: SimpleNamespace(member=one, leader=1, version="3.6.6") for name, one in members.items()}
    found = SimpleNamespace(
        endpoint=SimpleNamespace(vip_holders=tuple(host.name for host in cluster.vip_hosts[:1])),
        etcd=SimpleNamespace(members=statuses),
    )
    return cast(Status, found)


@dataclass
class Stage:
    """A drill context and its fake hosts."""

    cluster: Cluster = VIP
    power: Power | None = None
    events: list[Event] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.hosts = {host.name: FakeConnection(host.name) for host in self.cluster.hosts}
        self.timeline = Timeline(self.events.append)
        connections: Mapping[str, Connection] = dict(self.hosts)
        self.ctx = DrillContext(
            self.cluster, connections, OWNER, self.timeline, self.power, status(self.cluster), ExitStack()
        )
        self.ctx.holders = frozenset(self.ctx.status.endpoint.vip_holders)
        self.ctx.recording = Recording(("api-new",))

    def arms(self, *hosts: str) -> None:
        """Expect the arm and heal scripts on these hosts."""
        for name in hosts:
            self.hosts[name].expect(ARM)
            self.hosts[name].expect(HEAL)

    def did(self, host: str) -> list[str]:
        """The commands that a host ran, with the arm and heal scripts abbreviated."""
        return [_short(command) for command in self.hosts[host].commands]

    def state(self, drill: Drill) -> DrillState:
        return DrillState(drill, self.cluster, OWNER, self.timeline)


def _short(command: str) -> str:
    if ARM.fullmatch(command):
        return "armed"
    return "healed" if HEAL.fullmatch(command) else command.removeprefix("set -eu\n").strip()


def drill(prepare: Callable[[DrillContext], Fault], *rules: Rule, **overrides: Any) -> Drill:
    """A drill for a test."""
    return Drill("test", "A test", nothing, lambda _cluster: rules or (no_failures(*READS),), prepare, **overrides)


def track(name: str, good: Sequence[float], failed: Sequence[float] = (), seconds: float = 0.01) -> Track:
    """A probe whose requests began at these times."""
    made = Track(name)
    for serial, began in enumerate(sorted([*good, *failed])):
        made.highest = serial
        if began in failed:
            made.failures.append(Failure(serial, began, seconds, "refused", maybe_executed=False))
        else:
            made.serials.append(serial)
            made.began.append(began)
            made.seconds.append(seconds)
    return made


def observation(*tracks: Track, ended: float = 10.0, **overrides: Any) -> Observation:
    """A run from 0 to `ended`."""
    return Observation(datetime.now(UTC), 0.0, ended, Samples(list(tracks)), **overrides)
