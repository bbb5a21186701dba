"""`node remove` and `node replace`: hosts leave the cluster one at a time, and then the inventory is applied.

After a removal, that reconfigures the remaining hosts; after a replacement, it also installs the new machines.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from kbootstrap.components.etcd.members import HAS_DATA, INSTALLED, MEMBER_LIST, STATUS, remove_members
from kbootstrap.components.etcd.unknown_hosts import NODES
from kbootstrap.engine.plan import Plan
from kbootstrap.events import Event, Note, Sink
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.etcd import AlarmKind
from kbootstrap.guards.context import GuardContext
from kbootstrap.guards.drain_checks import drained_nodes
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.nodes.assessment import NodeAssessment, NodeRequest, assess_request, wipe_key
from kbootstrap.operations.nodes.decommissioning import decommission, disarm, lost_keys_warning, require_keys_elsewhere
from kbootstrap.operations.nodes.deletion import delete_nodes, refuse_nodes
from kbootstrap.operations.nodes.volumes import recreate_claims
from kbootstrap.operations.reset.reset import plan_reset
from kbootstrap.operations.reset.steps import ResetOptions
from kbootstrap.operations.runner.converge import PlaybookRequest, check_ahead, check_and_plan
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import apply_late_plan
from kbootstrap.planning.local_files import require_kubelet_files
from kbootstrap.planning.planner import PlanContext
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.maintenance import end_maintenance, read_record
from kbootstrap.records.request import Kind, Request
from kbootstrap.steps.effects import RemovesMember, Wipes

PHASE = "leave"


@dataclass(slots=True)
class Departure:
    """Removes or replaces hosts. Other hosts may be unreachable or in maintenance."""

    node_request: NodeRequest
    edit_inventory: Callable[[Sink], object] | None = None
    """Deletes the hosts from the user's inventory. Until it has, the removal is unfinished."""
    assessment: NodeAssessment = field(init=False)
    _notes: set[tuple[str | None, str]] = field(default_factory=set, init=False)

    @property
    def request(self) -> Request:
        return Request(self.node_request.kind, self.node_request.command, self.node_request.names)

    def needs(self, cluster: Cluster) -> Needs:
        self.node_request.remaining_cluster(cluster)  # reject invalid input before waiting for connections
        members = (host.name for host in cluster.etcd_members)  # that of a drained host still votes
        return Needs(optional=[host.name for host in cluster.hosts], including=(*self.node_request.names, *members))

    def propose(self, run: Run) -> Proposal:
        request = self.node_request
        _skip_absent(run, request.names)
        self.assessment = assessment = assess_request(run, request).require()
        cluster = request.after_etcd_move(run.cluster)
        after = request.remaining_cluster(cluster) if request.removes else cluster
        moves_etcd = cluster is not run.cluster
        wiped = self._hosts_to_wipe(run, moves_etcd=moves_etcd)
        # The final plan can be made only later. This one makes its checks and fetches its artifacts beforehand.
        trial = self._plan(run, cluster) if moves_etcd else self._plan(run, after, ahead=True)
        if wiped and not request.removes:  # the reset may delete the only copy of a file or an artifact
            require_kubelet_files(after, wiped)
            check_ahead(
                after, run.connections, self._playbook_request(run, after), partial(self._emit_once, run), wiped
            )
        self._remember(run, wiped)
        drained = (name for name in assessment.alive if cluster.host(name).is_node and not request.gone)
        drains = [*({name} for name in drained), *drained_nodes(trial.plan)] if assessment.corrupt is None else []
        stages = [*self._stages(run, cluster, after, wiped)]
        return Proposal(stages, Prompt.YES_NO, drains, health=after)

    def _hosts_to_wipe(self, run: Run, *, moves_etcd: bool) -> list[str]:
        """Return the hosts to reset. Raises PreflightFailed if one is another tool's, or has the last copy of a key."""
        others = dict(run.connections)
        names = [name for name in self.assessment.sequence if name in others]
        names = [name for name in names if self.node_request.removes or name in self.assessment.alive]
        plan = plan_reset(run.cluster, {name: others[name] for name in names}, ResetOptions())
        for name in names:
            require_keys_elsewhere(run.cluster, run.cluster.host(name), others)
            del others[name]
        return names if moves_etcd else plan.hosts_with(Wipes())

    def _remember(self, run: Run, wiped: Collection[str]) -> None:
        """Note for a resumed run which disks are still to be wiped, and which are lost."""
        known = {name for one in run.taken_over if one.kind == self.node_request.kind for name in one.hosts}
        for name in self.node_request.names:
            if name in wiped:
                run.memory[wipe_key(name)] = "due"
                continue
            was_due = run.memory.pop(wipe_key(name), None)
            if name in run.connections:
                is_lost = name not in known and (name in self.assessment.stale or not run.cluster.host(name).is_node)
            else:
                is_lost = name not in known or bool(was_due)
            if is_lost:
                run.memory[_lost_key(name)] = "disk"

    def _stages(self, run: Run, cluster: Cluster, after: Cluster, wiped: Collection[str]) -> Iterator[Stage]:
        assessment, stage = self.assessment, partial(action, run, reported=False)
        if assessment.corrupt is not None:
            yield stage(PHASE, "disarm etcd's CORRUPT alarm", partial(self._disarm, run))
        if cluster is not run.cluster:
            yield stage("up", "move etcd to the control plane", partial(self._converge, run, cluster))
        for name in assessment.sequence:
            removals = [RemovesMember(name, one.is_healthy_voter) for one in assessment.leaving if one.host == name]
            if name in wiped:
                title = f"take {name} out of the cluster and reset it"
                yield stage(
                    PHASE, title, partial(self._wipe, run, cluster, name), host=name, effects=(Wipes(), *removals)
                )
            elif removals:
                work = partial(remove_members, cluster, run.connections, {name}, run.emit)
                yield action(run, PHASE, f"remove the etcd member of {name}", work, effects=removals)
        yield stage(
            PHASE, f"delete what the cluster has of {', '.join(self.node_request.names)}", partial(self._forget, run)
        )
        yield stage("up", "apply the inventory to the hosts", partial(self._converge, run, after))
        if self.edit_inventory:
            yield action(
                run, "inventory", "delete the hosts from the inventory", partial(self.edit_inventory, run.emit)
            )

    def _disarm(self, run: Run) -> None:
        disarm(run.cluster, run.connections, self.assessment.corrupt or (), run.emit)
        self.assessment = assess_request(run, self.node_request, recovering=True).require()

    def _wipe(self, run: Run, cluster: Cluster, name: str) -> None:
        serving = self.assessment.serving(run.connections)
        around = {n: one for n, one in serving.items() if n not in self.node_request.names or wipe_key(n) in run.memory}
        around[name] = run.connections[name]
        ctx = GuardContext(cluster, cluster.host(name), around, run.owner.run, run.emit, run.allowed)
        decommission(run, ctx, graceful=not self.node_request.gone)
        del run.memory[wipe_key(name)]

    def _forget(self, run: Run) -> None:
        cluster, request, assessment = run.cluster, self.node_request, self.assessment
        others = {name: one for name, one in assessment.serving(run.connections).items() if name not in request.names}
        nodes, lost = assessment.nodes_to_delete(cluster), [n for n in request.names if _lost_key(n) in run.memory]
        if request.removes and (refused := [name for name in nodes if name in lost or request.gone]):
            refuse_nodes(cluster, others, refused)
            run.emit(Note(f"the cluster refuses {', '.join(refused)} until the inventory lists the name again"))
        delete_nodes(cluster, others, nodes, run.emit)
        recreate_claims(cluster, others, assessment.lost_claims, run.emit)
        end_maintenance(cluster, run.connections, request.names)
        hosts = {host.name: host for host in request.hosts(cluster)}
        for name in lost:
            run.emit(Note(lost_keys_warning(hosts.get(name)), name, "warning"))

    def _converge(self, run: Run, cluster: Cluster) -> Plan:
        in_service = {name: one for name, one in run.connections.items() if name not in cluster.away}
        planned = self._plan(run, cluster)
        kept = next(iter(planned.contexts.values())).cluster.kept_versions
        run.cluster = replace(run.cluster, kept_versions=kept)  # the closing `verify` expects a single version
        return apply_late_plan(replace(run, connections=in_service), cluster, planned)

    def _plan(self, run: Run, cluster: Cluster, *, ahead: bool = False) -> PlanContext:
        connections = {host.name: run.connections[host.name] for host in cluster.hosts if host.name in run.connections}
        request = self._playbook_request(run, cluster)
        request = replace(request, assume=self._after_departure) if ahead else request
        return check_and_plan(cluster, connections, request, partial(self._emit_once, run))

    def _playbook_request(self, run: Run, cluster: Cluster) -> PlaybookRequest:
        limit = tuple(f"!{name}" for name in sorted(cluster.away))
        exempt = {*self.node_request.names, *cluster.away} & run.connections.keys()
        including = tuple(host.name for host in cluster.hosts if host.name in exempt)
        return PlaybookRequest(builtin_playbook("up"), limit=limit, including=including, repairs=True)

    def _emit_once(self, run: Run, event: Event) -> None:
        """Emit an event, unless it is a note that an earlier plan of this run has emitted."""
        if isinstance(event, Note):
            if (event.host, event.text) in self._notes:
                return
            self._notes.add((event.host, event.text))
        run.emit(event)

    def _after_departure(self, name: str, facts: Facts) -> Facts:
        """Return a host's facts about etcd and the nodes as they will be once the hosts have left."""
        if name in self.assessment.alive:
            return facts.merged(Facts({STATUS: None, MEMBER_LIST: (), HAS_DATA: False, INSTALLED: False, NODES: None}))
        leaving = {member.id for member in self.assessment.leaving}
        values: dict[Fact[Any], object] = {MEMBER_LIST: tuple(x for x in facts[MEMBER_LIST] if x.id not in leaving)}
        if (status := facts[STATUS]) and status.has_alarm(AlarmKind.CORRUPT):
            values[STATUS] = replace(status, alarms=())
        if api := facts.get(NODES, None):
            values[NODES] = replace(
                api, nodes=tuple(node for node in api.nodes if node.name not in self.node_request.names)
            )
        return facts.merged(Facts(values))


def _lost_key(name: str) -> str:
    return f"lost {name}"


def _skip_absent(run: Run, names: Collection[str]) -> None:
    """Count the other hosts as away that are unreachable, in maintenance or being removed."""
    read_record(run.cluster, run.connections)  # raises now if it is damaged
    removing = (name for one in run.unfinished if one.kind == Kind.NODE_REMOVE for name in one.hosts)
    reasons = {
        **{name: error.message for name, error in run.unreachable.items()},
        **dict.fromkeys(run.maintenance, "it is in maintenance"),
        **dict.fromkeys(removing, "its removal is unfinished"),
    }
    absent = [host.name for host in run.cluster.hosts if host.name in reasons.keys() - {*names, *run.cluster.away}]
    for name in absent:
        run.emit(Note(f"is skipped: {reasons[name]}", name, "warning"))
    run.cluster = replace(run.cluster, away=run.cluster.away | {*absent})
