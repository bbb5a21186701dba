"""The hosts outside of a limited run whose firewalls must admit the run's hosts."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.events import Note
from kbootstrap.facts.fact import read_facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference.openings import host_openings, manages_firewall
from kbootstrap.operations.runner.run import Run
from kbootstrap.steps.firewall import FACTS, RECORD, OpenPorts, recorded_openings
from kbootstrap.steps.step import Change
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


def firewall_peers(cluster: Cluster, playbook: Playbook, limit: Sequence[str]) -> list[str]:
    """Return the hosts with a managed firewall that the limit neither selects nor excludes.

    Their firewalls must admit the run's hosts before these can join.
    """
    selected = {host.name for host in apply_limit(cluster, limit)}
    allowed = (
        apply_limit(cluster, [pattern for pattern in limit if pattern.startswith("!")]) if _phase(playbook) else ()
    )
    return [host.name for host in allowed if host.name not in selected and manages_firewall(cluster, host)]


def warn_of_absent_peers(run: Run, playbook: Playbook) -> None:
    """Warn of the firewall peers that the run could not connect."""
    for name in firewall_peers(run.cluster, playbook, run.limit):
        if name not in run.peers:
            run.emit(Note("is unreachable: its firewall admits new hosts only after an `up` on it", name, "warning"))


def with_admissions(cluster: Cluster, plan: Plan, peers: Mapping[str, Connection]) -> Plan:
    """Add the openings for the plan's hosts on those `peers` that have kbootstrap's rules. Nothing is closed there."""
    if not peers or (phase := _phase(plan.playbook)) is None:
        return plan
    hosts = (cluster.host(task.host) for task in plan.tasks_of(phase))
    addresses = [address for host in hosts for address in (host.address, host.address6) if address]

    def admit(name: str, connection: Connection) -> Change | None:
        if not (recorded := recorded_openings(read_facts(connection, (RECORD,)))):
            return None
        missing = host_openings(cluster, cluster.host(name), outside=False) - recorded
        needed = frozenset(opening for opening in missing if any(address in opening.source for address in addresses))
        return OpenPorts(needed).diff(read_facts(connection, FACTS), frozenset()) if needed else None

    added = (Task(phase, name, (change,)) for name, change in on_all(peers, admit).items() if change)
    order = {entry.phase: number for number, entry in enumerate(plan.playbook.phases)}
    return replace(plan, tasks=tuple(sorted((*plan.tasks, *added), key=lambda task: order[task.phase])))


def _phase(playbook: Playbook) -> str | None:
    return next((phase.phase for phase in playbook.phases if "firewall" in phase.components), None)
