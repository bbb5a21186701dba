"""The hosts outside of a limited run whose firewalls, or filters of the NodePorts, must admit the run's hosts."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from kbootstrap.components.node import node_ports
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.events import Note
from kbootstrap.facts.fact import read_facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.edge import filters_node_ports
from kbootstrap.model.reference.openings import host_openings, manages_firewall
from kbootstrap.operations.runner.run import Run
from kbootstrap.steps.firewall import FACTS, RECORD, OpenPorts, recorded_openings
from kbootstrap.steps.step import Change
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_FIREWALL, _FILTER = "firewall", "edge-filter"


def firewall_peers(cluster: Cluster, playbook: Playbook, limit: Sequence[str]) -> list[str]:
    """Return the hosts that the limit neither selects nor excludes, and that must admit the run's hosts.

    Those are the hosts with a managed firewall and, for a load balancer, the nodes that filter their NodePorts.
    """
    selected = {host.name for host in apply_limit(cluster, limit)}
    has_firewall = _phase(playbook, _FIREWALL) is not None
    has_edge = _phase(playbook, _FILTER) is not None and any(host.name in selected for host in cluster.load_balancers)
    return [
        host.name
        for host in apply_limit(cluster, [pattern for pattern in limit if pattern.startswith("!")])
        if host.name not in selected
        and ((has_firewall and manages_firewall(cluster, host)) or (has_edge and filters_node_ports(cluster, host)))
    ]


def warn_of_absent_peers(run: Run, playbook: Playbook) -> None:
    """Warn of the firewall peers that the run could not connect."""
    for name in firewall_peers(run.cluster, playbook, run.limit):
        if name not in run.peers:
            run.emit(Note("is unreachable: its firewall admits new hosts only after an `up` on it", name, "warning"))


def with_admissions(cluster: Cluster, plan: Plan, peers: Mapping[str, Connection]) -> Plan:
    """Admit the plan's hosts on those `peers` that have kbootstrap's rules. Nothing is closed there."""
    added = (*_firewall_tasks(cluster, plan, peers), *_filter_tasks(cluster, plan, peers))
    order = {entry.phase: number for number, entry in enumerate(plan.playbook.phases)}
    tasks = sorted((*plan.tasks, *added), key=lambda task: order[task.phase])
    return replace(plan, tasks=tuple(tasks)) if added else plan


def _firewall_tasks(cluster: Cluster, plan: Plan, peers: Mapping[str, Connection]) -> list[Task]:
    managed = {name: peer for name, peer in peers.items() if manages_firewall(cluster, cluster.host(name))}
    if not managed or (phase := _phase(plan.playbook, _FIREWALL)) is None:
        return []
    hosts = (cluster.host(task.host) for task in plan.tasks_of(phase))
    addresses = [address for host in hosts for address in (host.address, host.address6) if address]

    def admit(name: str, connection: Connection) -> Change | None:
        if not (recorded := recorded_openings(read_facts(connection, (RECORD,)))):
            return None
        missing = host_openings(cluster, cluster.host(name), outside=False) - recorded
        needed = frozenset(opening for opening in missing if any(address in opening.source for address in addresses))
        return OpenPorts(needed).diff(read_facts(connection, FACTS), frozenset()) if needed else None

    return [Task(phase, name, (change,)) for name, change in on_all(managed, admit).items() if change]


def _filter_tasks(cluster: Cluster, plan: Plan, peers: Mapping[str, Connection]) -> list[Task]:
    nodes = {name: peer for name, peer in peers.items() if filters_node_ports(cluster, cluster.host(name))}
    steps = [node_ports.admit(host) for host in cluster.load_balancers if plan.tasks_on(host.name)]
    if not (nodes and steps) or (phase := _phase(plan.playbook, _FILTER)) is None:
        return []

    def admit(_name: str, connection: Connection) -> tuple[Change, ...]:
        facts = read_facts(connection, [fact for step in steps for fact in step.needs()])
        return tuple(filter(None, (step.diff(facts, frozenset()) for step in steps)))

    return [Task(phase, name, changes) for name, changes in on_all(nodes, admit).items() if changes]


def _phase(playbook: Playbook, component: str) -> str | None:
    return next((phase.phase for phase in playbook.phases if component in phase.components), None)
