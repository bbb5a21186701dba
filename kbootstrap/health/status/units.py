"""The hosts' systemd units: those that are stopped, and the health and leaders of the control plane."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.daemons import daemons
from kbootstrap.components.footprint import CONTROL_PLANE_UNITS, expected_units
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.health import Health, HealthResult
from kbootstrap.facts.kubernetes.nodes import ApiView
from kbootstrap.facts.system.identity import Identity
from kbootstrap.health.status.outcomes import outcomes
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host

UNKNOWN = "unknown"

LEASE_NAMES = {"kube-controller-manager.service": "kube-controller-manager", "kube-scheduler.service": "kube-scheduler"}


@dataclass(frozen=True, slots=True)
class DaemonStatus:
    """A control-plane daemon on a host; `health` is None if the host could not be queried."""

    host: str
    unit: str
    active: str
    health: HealthResult | None
    is_leader: bool = False


@dataclass(frozen=True, slots=True)
class StoppedUnit:
    """A managed service that is not running."""

    host: str
    unit: str
    state: str


@dataclass(frozen=True)
class UnitsState:
    """The daemons of the control plane, and the managed services that are not running."""

    daemons: tuple[DaemonStatus, ...]
    stopped: tuple[StoppedUnit, ...]

    @property
    def ready_apiservers(self) -> list[str]:
        """The hosts whose apiservers report that they are ready, which they do only while etcd serves them."""
        apiservers = (daemon for daemon in self.daemons if daemon.unit == kube_apiserver.UNIT)
        return [daemon.host for daemon in apiservers if daemon.health and daemon.health.ok]

    @cached_property
    def stopped_states(self) -> Mapping[tuple[str, str], str]:
        """The state of each stopped service, by host and unit."""
        return {(service.host, service.unit): service.state for service in self.stopped}


def unit_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host."""
    yield from map(layout_of(cluster).state, expected_units(cluster, host))
    if host.is_control_plane:
        yield from _health_checks(cluster, host).values()


def units_state(cluster: Cluster, facts: Mapping[str, Facts], api: ApiView | None) -> UnitsState:
    """Evaluate the facts of the hosts that could be read."""
    return UnitsState(tuple(_daemon_states(cluster, facts, api)), tuple(_stopped_units(cluster, facts)))


def _health_checks(cluster: Cluster, host: Host) -> dict[str, Health]:
    return {
        daemon.unit: daemon.health
        for daemon in daemons(cluster, host)
        if daemon.health and daemon.unit in CONTROL_PLANE_UNITS
    }


def _daemon_states(cluster: Cluster, facts_by_host: Mapping[str, Facts], api: ApiView | None) -> Iterator[DaemonStatus]:
    leaders = {lease.name: lease.holder for lease in api.leases} if api else {}
    if leases := outcomes(facts_by_host).leases:
        leaders |= {name: "" for name, lease in leases.leaders.items() if lease.is_stale}
    for unit in CONTROL_PLANE_UNITS:
        holder = leaders.get(LEASE_NAMES.get(unit, ""), "").rpartition("_")[0]
        for host in cluster.control_planes:
            if host.name not in facts_by_host:
                yield DaemonStatus(host.name, unit, UNKNOWN, None)
                continue
            facts = facts_by_host[host.name]
            leads = bool(holder) and holder == facts[Identity()].hostname
            state, health = facts[layout_of(cluster).state(unit)], facts[_health_checks(cluster, host)[unit]]
            yield DaemonStatus(host.name, unit, state.active, health, leads)


def _stopped_units(cluster: Cluster, facts_by_host: Mapping[str, Facts]) -> Iterator[StoppedUnit]:
    for name, facts in facts_by_host.items():
        for daemon in daemons(cluster, cluster.host(name)):
            state = facts[layout_of(cluster).state(daemon.unit)]
            is_expected = not daemon.optional or state.loaded or state.enabled.startswith("masked")
            if is_expected and state.active != "active":
                how = f"{state.active} ({state.sub})" if state.loaded else "not installed"
                yield StoppedUnit(name, daemon.unit, how)
