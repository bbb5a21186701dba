"""The context of a drill: a connected and locked cluster, and its known state."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from kbootstrap.drills.model.errors import DrillRefused, NotPossible
from kbootstrap.drills.model.timeline import Timeline
from kbootstrap.drills.power.power import Power
from kbootstrap.engine.lock import LockOwner, hold_lock
from kbootstrap.errors import KbootstrapError, Unreachable
from kbootstrap.guards.vips import any_can_take_vip
from kbootstrap.health.status.status import Status
from kbootstrap.kube.requests import ApiRequest, Items, send
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.layout import Layout
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.probes.recording import Recording
from kbootstrap.shell import Script
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

BOOT_SECONDS = 120.0
"""Timeout from power-on until SSH responds; multiplied by the inventory's timeout scale."""


@dataclass(slots=True)
class DrillContext:
    """A running drill's access to the cluster under test. `status` is the cluster's healthy state before the fault."""

    cluster: Cluster
    connections: Mapping[str, Connection]
    owner: LockOwner
    timeline: Timeline
    power: Power | None
    status: Status
    locks: ExitStack
    """Holds the lock of every host."""
    identity: Path | None = None
    """The private key of backups."""
    powered_off: frozenset[str] = frozenset()
    """Hosts that are currently powered off."""
    targets: tuple[str, ...] = ()
    """The hosts that the fault targets."""
    holders: frozenset[str] = frozenset()
    """The hosts that currently report holding the VIP; updated from their event streams."""
    durable_until: float | None = None
    """The CLOCK_MONOTONIC time after which acknowledged writes may be lost, as in a restore; None: no loss allowed."""
    recording: Recording = field(default_factory=lambda: Recording(()))

    @property
    def scale(self) -> float:
        """The inventory's `timeouts.scale`, by which the drill multiplies all its timeouts."""
        return self.cluster.settings.timeouts.scale

    @property
    def layout(self) -> Layout:
        """How the cluster's daemons are stopped and started."""
        return layout_of(self.cluster)

    @property
    def holder(self) -> Host:
        """The host that holds the VIP. Raises NotPossible if there is none."""
        if not self.status.endpoint.vip_holders:
            raise NotPossible("the drill targets the VIP holder, but no host holds the VIP")
        return self.cluster.host(self.status.endpoint.vip_holders[0])

    @property
    def etcd_leader(self) -> Host:
        """The host of the etcd leader. Raises NotPossible if there is none."""
        for name, member in self.status.etcd.members.items():
            if member is not None and member.member == member.leader:
                return self.cluster.host(name)
        raise NotPossible("the drill needs to know the etcd leader, but no member reports being the leader")

    def leader_of(self, unit: str) -> Host:
        """Return the host of the leader of a control-plane component. Raises NotPossible."""
        for part in self.status.units.daemons:
            if part.unit == unit and part.is_leader:
                return self.cluster.host(part.host)
        raise NotPossible(f"the drill targets the {unit.removesuffix('.service')} leader, but no host reports leading")

    def replaceable_holder(self) -> Host:
        """Return the VIP holder if another host can take over now. The same check runs before a holder is rebooted.

        Raises NotPossible if no host holds the VIP, and DrillRefused if no other host can take it over.
        """
        holder = self.holder
        others = [host for host in self.cluster.vip_hosts if host != holder]
        if not any_can_take_vip(self.powered_on(others)):
            raise DrillRefused(
                f"no other host would take the VIP from {holder.name}",
                [f"{host.name}: keepalived is not running, or one of its checks fails" for host in others],
                hint="run `kbootstrap status` to see what is wrong with them",
            )
        return holder

    def powered_on(self, hosts: Iterable[Host]) -> dict[str, Connection]:
        """Return the connections to the given hosts that are powered on."""
        return {host.name: self.connections[host.name] for host in hosts if host.name not in self.powered_off}

    def run_on[R](self, hosts: Sequence[str], work: Callable[[str, Connection], R]) -> dict[str, R]:
        """Run `work` on several hosts in parallel, and return its results by host name."""
        return on_all({name: self.connections[name] for name in hosts}, work)

    def api(self) -> Connection:
        """Return a connection to a control-plane host for API queries."""
        names = list(self.powered_on(self.cluster.control_planes))
        if not names:
            raise Unreachable("cannot query the API: the drill has powered off all control-plane hosts")
        return self.connections[names[0]]

    def try_list(self, path: str, *, retry: bool = False) -> Items:
        """Return the objects at an API path; none if the request fails."""
        api = self.api()
        with suppress(KbootstrapError):
            return send(api, ApiRequest(path, repeats=retry))[0].items
        return ()

    def reconnect(self, hosts: Iterable[str]) -> None:
        """Reconnect to rebooted hosts and lock them again. Raises if either fails."""
        names = tuple(hosts)
        self.run_on(names, lambda _name, connection: connection.reconnect(timeout=BOOT_SECONDS * self.scale))
        self.powered_off -= frozenset(names)
        self.locks.enter_context(hold_lock({name: self.connections[name] for name in names}, self.owner))

    @contextmanager
    def unlocked(self) -> Iterator[None]:
        """Release the host locks temporarily, so that another run in this process can take them."""
        self.locks.close()
        try:
            yield
        finally:
            self.locks.enter_context(hold_lock(self.connections, self.owner))

    def try_run(self, connection: Connection, command: Script) -> str | None:
        """Return a command's output, or None if it fails or the host is unreachable."""
        try:
            result = connection.run(command, timeout=10.0)
        except KbootstrapError:
            return None
        return result.text if result.ok else None
