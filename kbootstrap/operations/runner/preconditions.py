"""The safety checks of all operations. A plan's effects select them, so an operation never has to ask for one.

To add a check, write a function that raises PreflightFailed, give it a row in PRECONDITIONS, and name it in
tests/simulated/test_preconditions.py. The runner checks the proposal. A stage that is planned only later declares its
drains as `Evicts`, and `check_and_plan` checks its effects on etcd. The `up` that ends a restore is not checked: a
refusal would leave the control plane stopped.
"""

from collections.abc import Callable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from enum import Flag, auto
from functools import cached_property
from typing import Any

from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.etcd import alarms, leaving, unknown_hosts
from kbootstrap.components.etcd.members import HAS_DATA, INSTALLED, MEMBER_FACTS, MEMBER_LIST, STATUS
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import Advice, PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.guards.drain_checks import DRAINED, Drains, drained_nodes, require_drains, warn_of_drain_blockers
from kbootstrap.health.gates import require_startable, require_writes
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.policy.membership import quorum
from kbootstrap.operations.runner.proposal import Proposal
from kbootstrap.operations.runner.run import Mode, Run
from kbootstrap.records.admission import DEPARTURES, RESTORES, ROLLOUTS
from kbootstrap.records.request import Kind
from kbootstrap.steps.effects import Evicts, RemovesMember, Restarts, Stops, Wipes


class Impact(Flag):
    """What a plan does to the cluster, according to the effects of its changes (steps/effects.py)."""

    STOPS_MEMBER = auto()
    """An etcd member is out of service for a while: it is stopped or restarted, or its host reboots."""
    CONFIGURES_MEMBER = auto()
    """An etcd member restarts with the inventory's settings."""
    REMOVES_MEMBER = auto()
    DRAINS_NODE = auto()
    REBOOTS_HOST = auto()


@dataclass(frozen=True)
class Prospect:
    """A plan that is about to be applied, as a check sees it."""

    run: Run
    plan: Plan
    drains: Drains = field(default_factory=lambda: Drains(()))
    facts: Mapping[str, Facts] | None = None
    """The facts that the plan was made from, if they include those of `members`."""

    @cached_property
    def stopped(self) -> list[str]:
        """The hosts whose etcd members the plan takes out of service."""
        effects, members = (
            {Restarts(etcd.UNIT), Stops(etcd.UNIT)},
            {host.name for host in self.run.cluster.etcd_members},
        )
        tasks = (task for task in self.plan.tasks if task.host in members)
        return [
            *dict.fromkeys(
                task.host for task in tasks for change in task.changes if change.reboots or effects & change.effects
            )
        ]

    @cached_property
    def rebooted(self) -> set[str]:
        """The hosts that the plan reboots, or may."""
        return {task.host for task in self.plan.tasks for change in task.changes if change.reboots}

    @cached_property
    def removed(self) -> dict[str, bool]:
        """The hosts whose etcd members the plan removes, each with whether that member is healthy."""
        return {effect.host: effect.healthy for effect in self.plan.effects if isinstance(effect, RemovesMember)}

    @property
    def impact(self) -> Impact:
        wiped = (name for name in self.plan.hosts_with(Wipes()) if self.run.cluster.host(name).is_etcd)
        impacts = {
            Impact.STOPS_MEMBER: self.stopped,
            Impact.CONFIGURES_MEMBER: self.plan.hosts_with(Restarts(etcd.UNIT)),
            Impact.REMOVES_MEMBER: self.removed or any(wiped),
            Impact.DRAINS_NODE: self.drains.nodes,
            Impact.REBOOTS_HOST: self.rebooted,
        }
        return Impact(sum(impact.value for impact, applies in impacts.items() if applies))

    @cached_property
    def members(self) -> Mapping[str, Facts]:
        """The facts about etcd's members and the apiservers that use them, by host. Read at the first use."""
        if self.facts is not None:
            return self.facts
        cluster, layout = self.run.cluster, layout_of(self.run.cluster)
        hosts = self.run.connections_to(host for host in cluster.hosts if not host.is_only_worker)
        if not layout.tool:
            return gather_facts_over(cluster, hosts, lambda _host: (*MEMBER_FACTS, kube_apiserver.FLAGS)).seen
        # Another tool's member list need not have the inventory's names and peer URLs, so it is left out.
        statuses = gather_facts_over(cluster, hosts, lambda _host: (layout.etcd_status,)).seen
        unlisted = Facts({MEMBER_LIST: (), HAS_DATA: False, INSTALLED: False})
        return {name: unlisted.merged(Facts({STATUS: facts[layout.etcd_status]})) for name, facts in statuses.items()}


def same_cluster(prospect: Prospect) -> None:
    """All members and apiservers belong to one etcd cluster."""
    leaving.require_same_cluster(prospect.run.cluster, prospect.members)


def known_members(prospect: Prospect) -> None:
    """The inventory has a quorum of the members, at their addresses."""
    unknown_hosts.require_known_members(prospect.run.cluster, prospect.members)


def no_corruption(prospect: Prospect) -> None:
    """No member's data has diverged: it would not start again."""
    alarms.refuse_unwritable(
        alarms.corruption_problems(prospect.run.cluster, prospect.run.connections, prospect.members)
    )


def within_quota(prospect: Prospect) -> None:
    """The databases fit into the inventory's quota."""
    alarms.refuse_unwritable(alarms.quota_problems(prospect.run.cluster, prospect.members))


def quorum_without_unknown(prospect: Prospect) -> None:
    """While a member is stopped, the quorum does not depend on members outside the inventory."""
    voters, unknown = unknown_hosts.voters_and_unknown(prospect.run.cluster, prospect.members)
    if unknown and len(voters) - len(unknown) - 1 < quorum(len(voters)):
        names = " ".join(member.host for member in unknown)
        raise PreflightFailed(
            f"etcd restarts on {', '.join(sorted(prospect.stopped))}, and its quorum would depend on members outside"
            f" the inventory: {names}",
            hint=unknown_hosts.removal_hint(names),
        )


def quorum_without_away(prospect: Prospect) -> None:
    """While a member is stopped, the quorum does not depend on hosts that the run skips, as for their maintenance."""
    members, away = len(prospect.run.cluster.etcd_members), prospect.run.cluster.away_members
    if away and members - len(away) - 1 < quorum(members):
        spare = (
            "; until then, skip the etcd hosts with --limit '!etcd', or keep etcd's settings and its version in"
            " `artifacts.versions` as they are"
        )
        raise PreflightFailed(
            f"etcd would restart on {', '.join(prospect.stopped)}, but without {', '.join(away)} its quorum needs every"
            " other member",
            hint=_bring_back(prospect.run) + (spare if prospect.run.request.kind in _GATED else ""),
        )


def quorum_of_healthy(prospect: Prospect) -> None:
    """While a healthy member is stopped, the quorum does not depend on members that are down."""
    voters, _ = unknown_hosts.voters_and_unknown(prospect.run.cluster, prospect.members)
    down = [member.host for member in voters if not member.is_healthy_voter]
    stopped = [name for name in prospect.stopped if name not in down]
    if down and stopped and len(voters) - len(down) - 1 < quorum(len(voters)):
        raise PreflightFailed(
            f"etcd would stop on {', '.join(stopped)}, but without {', '.join(down)} its quorum needs every"
            " other member",
            hint=Advice(f"first bring back {', '.join(down)}: {{}} shows how", "status"),
            code="node-needed",
        )


def quorum_after_removal(prospect: Prospect) -> None:
    """The members that are left have a quorum without those that are away."""
    removed, away = prospect.removed, prospect.run.cluster.away_members
    left = {host.name for host in prospect.run.cluster.etcd_members} - removed.keys()
    if away and any(removed.values()) and len(left - {*away}) < quorum(len(left)):
        raise PreflightFailed(
            f"without {', '.join(removed)}, etcd's quorum would depend on {', '.join(away)}",
            hint=_bring_back(prospect.run),
            code="node-needed",
        )


def _bring_back(run: Run) -> Advice:
    away = run.cluster.away_members
    commands = (("node", "resume", name) for name in away if name in run.maintenance)
    return Advice(f"first bring back {', '.join(away)} ({{}})", next(commands, ("status",)))


def drains_possible(prospect: Prospect) -> None:
    """Every pod can be evicted without a loss that the user has not allowed. That may change, so `plan` only warns."""
    run = prospect.run
    check = warn_of_drain_blockers if run.mode == Mode.PLAN else require_drains
    check(run.cluster, run.connections, prospect.drains, run.emit)


def writes_admitted(prospect: Prospect) -> None:
    """The API admits writes, without which no evicted pod is replaced. Finishing a run may be what repairs that."""
    run = prospect.run
    if run.mode != Mode.PLAN and not run.unfinished:
        require_writes(run.cluster, run.connections)


def daemons_startable(prospect: Prospect) -> None:
    """The daemons of a host that reboots could start again."""
    require_startable(
        prospect.run.cluster, prospect.run.connections_to(map(prospect.run.cluster.host, prospect.rebooted))
    )


@dataclass(frozen=True, slots=True)
class Precondition:
    """A check for every plan that has one of the impacts, except those of the `exempt` operations."""

    check: Callable[[Prospect], None]
    impacts: Impact
    exempt: AbstractSet[Kind] = frozenset()
    """A check never blocks the operations that repair what it finds."""


_CHANGES_MEMBER = Impact.STOPS_MEMBER | Impact.REMOVES_MEMBER
_REPLACE_DATA = RESTORES | {Kind.RESET, Kind.RESET_HOSTS}
"""These give up etcd's current state on purpose, so they depend on none of it."""
_REPAIR_MEMBERS = _REPLACE_DATA | DEPARTURES | {Kind.NODE_FENCE}
"""These take the faulty member out. `node remove` and `node replace` check the cluster that is left in a trial plan."""
_GATED = ROLLOUTS | DEPARTURES | {Kind.UP, Kind.PLAYBOOK, Kind.RENEW, Kind.NODE_RESUME}
"""Their playbooks wait for a healthy etcd between members, and most of them start a member that is down."""

PRECONDITIONS = (
    Precondition(same_cluster, _CHANGES_MEMBER, exempt=_REPAIR_MEMBERS),
    Precondition(known_members, _CHANGES_MEMBER, exempt=_REPAIR_MEMBERS),
    Precondition(no_corruption, _CHANGES_MEMBER, exempt=_REPAIR_MEMBERS),
    Precondition(within_quota, Impact.CONFIGURES_MEMBER, exempt=_REPLACE_DATA),
    Precondition(quorum_without_unknown, Impact.STOPS_MEMBER, exempt=_REPLACE_DATA),
    Precondition(quorum_without_away, Impact.STOPS_MEMBER, exempt=_REPLACE_DATA),
    Precondition(quorum_of_healthy, Impact.STOPS_MEMBER, exempt=_REPLACE_DATA | _GATED),
    Precondition(quorum_after_removal, Impact.REMOVES_MEMBER),
    Precondition(drains_possible, Impact.DRAINS_NODE),
    Precondition(writes_admitted, Impact.DRAINS_NODE, exempt=frozenset(Kind) - ROLLOUTS),
    Precondition(daemons_startable, Impact.REBOOTS_HOST),
)


def require_preconditions(prospect: Prospect) -> None:
    """Make the checks that a plan's impact selects. Raises PreflightFailed."""
    impact, kind = prospect.impact, prospect.run.request.kind
    for row in PRECONDITIONS:
        if impact & row.impacts and kind not in row.exempt:
            row.check(prospect)


def drains_of(proposal: Proposal[Any]) -> Drains:
    """Return the batches of nodes that a proposal drains, through the guard of a phase or in an action."""
    run, plans = proposal.run, [stage.plan for stage in proposal.stages]
    guarded = () if DRAINED in run.skipped_guards else (batch for plan in plans for batch in drained_nodes(plan))
    declared = (batch for effect in proposal.plan.effects if isinstance(effect, Evicts) for batch in effect.batches)
    return Drains([*guarded, *declared], run.allowed)
