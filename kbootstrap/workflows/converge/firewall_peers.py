"""With `--limit`, the other hosts' firewalls must admit the run's hosts before these can join."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace

from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference.openings import host_openings, manages_firewall
from kbootstrap.steps.firewall import FACTS, RECORD, OpenPorts, recorded_openings
from kbootstrap.steps.step import Change
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.away import Targets
from kbootstrap.workflows.hosts.access import connect_reachable
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.operation.run import Run


@contextmanager
def connect_firewall_peers(hosts: Targets, playbook: Playbook, emit: Sink) -> Iterator[dict[str, Connection]]:
    """Yield connections to the reachable hosts with a managed firewall that the limit neither selects nor excludes."""
    cluster = hosts.cluster
    peers = _peers(cluster, hosts.limit) if _phase(playbook) else []
    if not peers:
        yield {}
        return
    with connect_reachable(cluster, [host for host in peers if host.is_only_worker]) as (workers, _):
        reached = {**hosts.connections, **workers}
        for name in (host.name for host in peers if host.name not in reached):
            emit(Note("is unreachable: its firewall admits new hosts only after an `up` on it", name, "warning"))
        yield {host.name: reached[host.name] for host in peers if host.name in reached}


def firewall_peers(cluster: Cluster, playbook: Playbook, limit: Sequence[str]) -> list[str]:
    """Return the hosts with a managed firewall that the limit neither selects nor excludes."""
    return [host.name for host in _peers(cluster, limit)] if _phase(playbook) else []


def warn_of_absent_peers(run: Run, playbook: Playbook) -> None:
    """Warn of the firewall peers that the run could not connect."""
    for name in firewall_peers(run.cluster, playbook, run.limit):
        if name not in run.peers:
            run.emit(Note("is unreachable: its firewall admits new hosts only after an `up` on it", name, "warning"))


def with_admissions(cluster: Cluster, plan: Plan, peers: Mapping[str, Connection]) -> Plan:
    """Add the openings for the plan's hosts on those `peers` that have kbootstrap's rules. Nothing is closed there."""
    if not peers or (phase := _phase(plan.playbook)) is None:
        return plan
    addresses = [cluster.host(task.host).address for task in plan.tasks_of(phase)]

    def admit(name: str, connection: Connection) -> Change | None:
        if not (recorded := recorded_openings(read_facts(connection, (RECORD,)))):
            return None
        missing = host_openings(cluster, cluster.host(name), outside=False) - recorded
        needed = frozenset(opening for opening in missing if any(address in opening.source for address in addresses))
        return OpenPorts(needed).diff(read_facts(connection, FACTS), frozenset()) if needed else None

    added = (Task(phase, name, (change,)) for name, change in on_all(peers, admit).items() if change)
    order = {one.phase: number for number, one in enumerate(plan.playbook.phases)}
    return replace(plan, tasks=tuple(sorted((*plan.tasks, *added), key=lambda task: order[task.phase])))


def _phase(playbook: Playbook) -> str | None:
    return next((phase.phase for phase in playbook.phases if "firewall" in phase.components), None)


def _peers(cluster: Cluster, limit: Sequence[str]) -> list[Host]:
    selected = {host.name for host in apply_limit(cluster, limit)}
    allowed = apply_limit(cluster, [selector for selector in limit if selector.startswith("!")])
    return [host for host in allowed if host.name not in selected and manages_firewall(cluster, host)]
