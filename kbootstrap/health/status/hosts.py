"""The hosts: which could be read, which are in maintenance, and what their operating systems need."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.distros.facts import PendingUpdates
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.maintenance import MAINTENANCE, Maintenance, newest_record
from kbootstrap.facts.system.boot import RebootDue
from kbootstrap.facts.system.disks import FileSystem
from kbootstrap.facts.system.identity import Identity
from kbootstrap.facts.system.updates import Updates
from kbootstrap.health.preflight.clocks import Clock, check_clocks
from kbootstrap.health.preflight.disks import space_facts
from kbootstrap.hosts.gather import ReadFailure
from kbootstrap.hosts.lost import lost_host_advice
from kbootstrap.model.cluster import Cluster, Host

UPDATES = PendingUpdates()
_REBOOT = RebootDue()


@dataclass(frozen=True, slots=True)
class HostsState:
    """The hosts of the inventory."""

    names: tuple[str, ...]
    control_planes: tuple[str, ...]
    unreachable: Mapping[str, ReadFailure]
    if_lost: str
    """The advice for the unreachable hosts if they are lost permanently."""
    maintenance: Mapping[str, Maintenance]
    """The hosts that `node drain` has taken out of service."""
    pending_reboots: tuple[str, ...]
    """The hosts that a `reboot` has marked and not rebooted yet."""
    reboot_reasons: Mapping[str, tuple[str, ...]]
    """Why installed updates need a reboot, for each host that needs one."""
    updates: Mapping[str, Updates]
    """The pending OS updates of each host; empty if they were not read."""
    file_systems: Mapping[str, Sequence[FileSystem]] = field(repr=False)
    """The file systems that each host's daemons write to."""
    mismatches: Mapping[str, Problem] = field(default_factory=dict)
    """The hosts that count as unreachable because their address leads to another machine."""
    clock_problems: tuple[Problem, ...] = ()

    @property
    def read(self) -> tuple[str, ...]:
        """The hosts whose facts could be read."""
        return tuple(host for host in self.names if host not in self.unreachable)


def host_facts(host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host."""
    yield from (Identity(), _REBOOT)
    if not host.is_only_worker:
        yield MAINTENANCE


def hosts_state(cluster: Cluster, facts: Mapping[str, Facts], unreachable: Mapping[str, ReadFailure]) -> HostsState:
    """Evaluate the facts of the hosts that could be read."""
    drained = {entry.host: entry for entry in newest_record(facts.values()).hosts}
    lost = [host.name for host in cluster.hosts if host.name in unreachable and host.name not in drained]
    return HostsState(
        names=tuple(host.name for host in cluster.hosts),
        control_planes=tuple(host.name for host in cluster.control_planes),
        unreachable=unreachable,
        if_lost=lost_host_advice(cluster, lost) if lost else "",
        maintenance={host.name: drained[host.name] for host in cluster.hosts if host.name in drained},
        pending_reboots=tuple(name for name, facts in facts.items() if facts[_REBOOT].run),
        reboot_reasons={name: reasons for name, facts in facts.items() if (reasons := facts[_REBOOT].reasons)},
        updates={name: facts[UPDATES] for name, facts in facts.items() if UPDATES in facts},
        file_systems={
            name: [of_host[fact] for fact in space_facts(cluster, cluster.host(name)) if fact in of_host]
            for name, of_host in facts.items()
        },
    )


def skewed_clocks(cluster: Cluster, facts: Mapping[str, Facts], began: float, ended: float) -> tuple[Problem, ...]:
    """Compare the hosts' clocks, each of which was read at some time between `began` and `ended`."""
    middle, error = (began + ended) / 2, (ended - began) / 2
    clocks = {name: Clock(of_host[Identity()].clock - middle, error) for name, of_host in facts.items()}
    return tuple(problem for problem in check_clocks(cluster, clocks) if problem.code == "clock-skew")
