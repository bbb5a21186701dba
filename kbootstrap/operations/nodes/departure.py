"""`node remove` and `node replace`: hosts leave the cluster one at a time, and then the inventory is applied.

After a removal, that reconfigures the remaining hosts; after a replacement, it also installs the new machines.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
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
from kbootstrap.operations.reset.target import Purpose, ResetOptions
from kbootstrap.operations.runner.converge import PlaybookRequest, check_ahead, check_and_plan
from kbootstrap.operations.runner.proposal import Applied, Needs, Prompt, Proposal, Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import apply_late_plan
from kbootstrap.planning.local_files import require_kubelet_files
from kbootstrap.planning.planner import PlanContext
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.maintenance import end_maintenance, read_record
from kbootstrap.records.request import Kind, Request
from kbootstrap.steps.effects import Deletes, Effect, Evicts, RemovesMember, Wipes

PHASE = "leave"


@dataclass(frozen=True, slots=True)
class Departure:
    """Removes or replaces hosts. Other hosts may be unreachable or in maintenance."""

    node_request: NodeRequest
    edit_inventory: Callable[[Sink], object] | None = None
    """Deletes the hosts from the user's inventory. Until it has, the removal is unfinished."""

    @property
    def request(self) -> Request:
        return Request(self.node_request.kind, self.node_request.command, self.node_request.names)

    def needs(self, cluster: Cluster) -> Needs:
        self.node_request.remaining_cluster(cluster)  # reject invalid input before waiting for connections
        members = (host.name for host in cluster.etcd_members)  # that of a drained host still votes
        return Needs(optional=[host.name for host in cluster.hosts], including=(*self.node_request.names, *members))

    def propose(self, run: Run) -> Proposal[NodeAssessment]:
        request, run = self.node_request, _skip_absent(run, self.node_request.names)
        assessment = assess_request(run, request).require()
        work, cluster = _Work(request, assessment), request.after_etcd_move(run.cluster)
        after, moves_etcd = (
            request.remaining_cluster(cluster) if request.removes else cluster,
            cluster is not run.cluster,
        )
        reset = _plan_resets(run, assessment)
        wiped = reset.hosts_with(Wipes())
        # The final plan can be made only later. This one makes its checks and fetches its artifacts beforehand.
        trial = work.plan(run, cluster) if moves_etcd else work.plan(run, after, ahead=True)
        if wiped and not request.removes:  # the reset may delete the only copy of a file or an artifact
            require_kubelet_files(after, wiped)
            check_ahead(work.quietly(run.of(after)), work.playbook_request(run, after), wiped)

        stage, edit = partial(action, reported=False), self.edit_inventory
        disarming = stage(PHASE, "disarm etcd's CORRUPT alarm", work.disarm)
        move = stage("up", "move etcd to the control plane", partial(work.converge, cluster))
        stages = [
            *([disarming] if assessment.corrupt is not None else []),
            *([move] if moves_etcd else []),
            *work.leave_stages(cluster, reset),
            stage(PHASE, f"delete what the cluster has of {', '.join(request.names)}", work.forget),
            stage(
                "up",
                "apply the inventory to the hosts",
                partial(work.converge, after),
                effects=work.evictions(drained_nodes(trial.plan)),
            ),
            *([action("inventory", "delete the hosts from the inventory", lambda run: edit(run.emit))] if edit else []),
        ]
        return Proposal(
            _remembering_disks(run, assessment, wiped), stages, Prompt.YES_NO, summary=assessment, health=after
        )


def _reset_options(run: Run) -> ResetOptions:
    return ResetOptions(Purpose.REMOVE if run.request.kind == Kind.NODE_REMOVE else Purpose.REPLACE, run.owner.run)


def _plan_resets(run: Run, assessment: NodeAssessment) -> Plan:
    """Plan the resets of the hosts. Raises PreflightFailed if one cannot be reset, or has the last copy of a key."""
    others = dict(run.connections)
    names = [name for name in assessment.sequence if name in others]
    names = [name for name in names if assessment.request.removes or name in assessment.alive]
    plan = plan_reset(run.cluster, {name: others[name] for name in names}, _reset_options(run)).plan
    for name in names:
        require_keys_elsewhere(run.cluster, run.cluster.host(name), others)
        del others[name]
    return plan


def _remembering_disks(run: Run, assessment: NodeAssessment, wiped: Collection[str]) -> Run:
    """Note for a resumed run which disks are still to be wiped, and which are lost."""
    request = assessment.request
    known = {name for operation in run.taken_over if operation.kind == request.kind for name in operation.hosts}
    for name in request.names:
        if name in wiped:
            run = run.remembering(wipe_key(name), "due")
            continue
        if name in run.connections:
            is_lost = name not in known and (name in assessment.stale or not run.cluster.host(name).is_node)
        else:
            is_lost = name not in known or wipe_key(name) in run.memory
        run = run.forgetting([wipe_key(name)])
        run = run.remembering(_lost_key(name), "disk") if is_lost else run
    return run


@dataclass(slots=True)
class _Work:
    """The work of a departure's stages. The hosts are assessed again once a CORRUPT alarm is disarmed."""

    request: NodeRequest
    assessment: NodeAssessment
    _notes: set[tuple[str | None, str]] = field(default_factory=set)

    def leave_stages(self, cluster: Cluster, reset: Plan) -> Iterator[Stage]:
        """Yield a stage for each host that is reset or loses its etcd member.

        The stage declares the data of the host's part of `reset`. That is planned again after the drain, and then
        deletes no other data.
        """
        for name in self.assessment.sequence:
            removals = [
                RemovesMember(name, member.is_healthy_voter)
                for member in self.assessment.leaving
                if member.host == name
            ]
            if changes := [change for task in reset.tasks_on(name) for change in task.changes]:
                drains = name in self.assessment.alive and cluster.host(name).is_node and not self.request.gone
                effects: list[Effect] = [effect for change in changes for effect in change.effects]
                confirmed = frozenset(effect.holds for effect in effects if isinstance(effect, Deletes))
                yield action(
                    PHASE,
                    f"take {name} out of the cluster and reset it",
                    partial(self._wipe, cluster, name, confirmed),
                    host=name,
                    effects=[*effects, *removals, *self.evictions([frozenset({name})] if drains else [])],
                    losses=[loss for change in changes for loss in change.losses],
                    reported=False,
                )
            elif removals:
                yield action(
                    PHASE, f"remove the etcd member of {name}", partial(_remove_member, cluster, name), effects=removals
                )

    def evictions(self, batches: Sequence[frozenset[str]]) -> list[Evicts]:
        """Return the effects of drains. While etcd rejects writes, nothing that blocks them could be resolved."""
        return [Evicts(tuple(batches))] if self.assessment.corrupt is None else []

    def disarm(self, run: Run) -> None:
        disarm(run.cluster, run.connections, self.assessment.corrupt or (), run.emit)
        self.assessment = assess_request(run, self.request, recovering=True).require()

    def _wipe(self, cluster: Cluster, name: str, confirmed: frozenset[str], run: Run) -> None:
        serving = self.assessment.serving(run.connections)
        around = {n: host for n, host in serving.items() if n not in self.request.names or wipe_key(n) in run.memory}
        around[name] = run.connections[name]
        ctx = GuardContext(cluster, cluster.host(name), around, run.owner.run, run.emit, run.allowed)
        decommission(run, ctx, replace(_reset_options(run), confirmed=confirmed), graceful=not self.request.gone)
        del run.memory[wipe_key(name)]

    def forget(self, run: Run) -> None:
        cluster, request, assessment = run.cluster, self.request, self.assessment
        others = {name: host for name, host in assessment.serving(run.connections).items() if name not in request.names}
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

    def converge(self, cluster: Cluster, run: Run) -> Applied:
        planned = self.plan(run, cluster)
        kept = next(iter(planned.contexts.values())).cluster.kept_versions
        run = replace(run, cluster=replace(run.cluster, kept_versions=kept))  # `verify` expects a single version
        return Applied(run, apply_late_plan(run.without(cluster.away), cluster, planned))

    def plan(self, run: Run, cluster: Cluster, *, ahead: bool = False) -> PlanContext:
        request = self.playbook_request(run, cluster)
        return check_and_plan(
            self.quietly(run.of(cluster)), replace(request, assume=self._after_departure) if ahead else request
        )

    def playbook_request(self, run: Run, cluster: Cluster) -> PlaybookRequest:
        limit = tuple(f"!{name}" for name in sorted(cluster.away))
        exempt = {*self.request.names, *cluster.away} & run.connections.keys()
        including = tuple(host.name for host in cluster.hosts if host.name in exempt)
        return PlaybookRequest(builtin_playbook("up"), limit=limit, including=including, repairs=True)

    def quietly(self, run: Run) -> Run:
        """Return the run with a sink that drops the notes which an earlier plan has emitted."""

        def emit(event: Event) -> None:
            if isinstance(event, Note):
                if (event.host, event.text) in self._notes:
                    return
                self._notes.add((event.host, event.text))
            run.emit(event)

        return replace(run, emit=emit)

    def _after_departure(self, name: str, facts: Facts) -> Facts:
        """Return a host's facts about etcd and the nodes as they will be once the hosts have left."""
        if name in self.assessment.alive:
            return facts.merged(Facts({STATUS: None, MEMBER_LIST: (), HAS_DATA: False, INSTALLED: False, NODES: None}))
        leaving = {member.id for member in self.assessment.leaving}
        values: dict[Fact[Any], object] = {MEMBER_LIST: tuple(x for x in facts[MEMBER_LIST] if x.id not in leaving)}
        if (status := facts[STATUS]) and status.has_alarm(AlarmKind.CORRUPT):
            values[STATUS] = replace(status, alarms=())
        if api := facts.get(NODES, None):
            values[NODES] = replace(api, nodes=tuple(node for node in api.nodes if node.name not in self.request.names))
        return facts.merged(Facts(values))


def _remove_member(cluster: Cluster, name: str, run: Run) -> None:
    remove_members(cluster, run.connections, {name}, run.emit)


def _lost_key(name: str) -> str:
    return f"lost {name}"


def _skip_absent(run: Run, names: Collection[str]) -> Run:
    """Count the other hosts as away that are unreachable, in maintenance or being removed."""
    read_record(run.cluster, run.connections)  # raises now if it is damaged
    removing = (name for operation in run.unfinished if operation.kind == Kind.NODE_REMOVE for name in operation.hosts)
    reasons = {
        **{name: error.message for name, error in run.unreachable.items()},
        **dict.fromkeys(run.maintenance, "it is in maintenance"),
        **dict.fromkeys(removing, "its removal is unfinished"),
    }
    absent = [host.name for host in run.cluster.hosts if host.name in reasons.keys() - {*names, *run.cluster.away}]
    for name in absent:
        run.emit(Note(f"is skipped: {reasons[name]}", name, "warning"))
    return run.with_away(absent)
