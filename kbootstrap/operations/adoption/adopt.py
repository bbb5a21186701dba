"""`adopt`: hand the hosts of a kubeadm cluster to kbootstrap one at a time.

While the inventory has `managed_by`, every host can go back. Replacing the inventory is the point of no return; the
last step, which replaces kube-proxy and CoreDNS, follows it.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from pathlib import Path

from kbootstrap.backups.listing import list_backups
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.node import containerd, kubelet
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import Advice, PreflightFailed
from kbootstrap.events import Note, ignore
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.installed.baseline import BASELINE
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.unit_overrides import CommandOverrides
from kbootstrap.grouping import named
from kbootstrap.health.preflight.software import IS_MANAGED, RUNNING
from kbootstrap.health.ready import require_healthy_after
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.setup import ARCHIVE, IN_ADOPTION, IS_FOREIGN
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.load import load_inventory
from kbootstrap.operations.adoption import steps
from kbootstrap.operations.adoption.differences import Difference, planned_differences
from kbootstrap.operations.adoption.health import require_healthy, require_reachable, wait_until_healthy
from kbootstrap.operations.adoption.local_files import replace_inventory, require_writable
from kbootstrap.operations.adoption.survey import IS_DONE, Survey, survey
from kbootstrap.operations.adoption.undo import require_before_last_step
from kbootstrap.operations.backup.operations import TakeBackups
from kbootstrap.operations.runner.converge import PlaybookRequest, check_and_plan
from kbootstrap.operations.runner.inventory_copy import storing_inventory
from kbootstrap.operations.runner.proposal import Applied, Needs, Prompt, Proposal, Stage, action
from kbootstrap.operations.runner.recorder import ONE_WAY
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import apply_late_plan, playbook_stage
from kbootstrap.pki.ca import Pki
from kbootstrap.planning.component import Scope
from kbootstrap.planning.initial_facts import facts_of, gather_initial_facts
from kbootstrap.planning.planner import PlanContext, build_plan
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import sh
from kbootstrap.transport.parallel import on_all

BACKUP_AGE = timedelta(days=1)
_LACKS_UP = Succeeds(sh(t"[ -d {ARCHIVE} ] && [ ! -e {BASELINE} ]"))


@dataclass(frozen=True, slots=True)
class AdoptionSummary:
    """What an adoption changes. It is empty if the inventory was already replaced."""

    inventory: str = ""
    """The new inventory."""
    remaining: tuple[str, ...] = ()
    """The hosts that kubeadm still has afterward."""
    differences: Sequence[Difference] = ()
    unmanaged: Sequence[tuple[str, str]] = ()
    """Each host and path of a file that stays in use, although the inventory lacks it."""


@dataclass(frozen=True, slots=True)
class Adopt:
    """Takes over the hosts in the limit. Without a limit, it replaces the inventory at `path`, and does the last step.

    `discarded` names the settings to leave out. `scratch` is a private directory that lasts for the run.
    """

    path: Path
    scratch: Path
    limit: tuple[str, ...] = ()
    discarded: tuple[str, ...] = ()
    request = Request(Kind.ADOPT)

    def needs(self, cluster: Cluster) -> Needs:
        return Needs(optional=[host.name for host in cluster.hosts])

    def propose(self, run: Run) -> Proposal[AdoptionSummary]:
        cluster, connections = run.cluster, run.connections
        if not layout_of(cluster).tool:
            return _propose_rest(run)
        require_reachable(run, run.unreachable)
        require_before_last_step(run)
        surveyed = survey(cluster, self.path, self.scratch, connections, self.discarded, run.emit)
        done, begun = surveyed.hosts_with(IS_DONE), surveyed.hosts_with(IN_ADOPTION)
        order = _order(cluster, self.limit, done, begun)
        require_healthy(cluster, connections, set(begun) - set(done))
        planned = _check_up(run.of(surveyed.adopted), surveyed.pki)
        differences = planned_differences(
            surveyed.draft.found, planned, connections, [name for name in order if name not in begun]
        )
        if not begun:
            _require_backup(run)
        remaining = tuple(host.name for host in cluster.hosts if host.name not in (*done, *order))
        summary = AdoptionSummary(surveyed.adopted.inventory, remaining, differences, surveyed.draft.unmanaged)
        limits = (word for name in (order if self.limit else ()) for word in ("--limit", name))
        settings = cluster.settings.model_copy(update={"etcd": surveyed.adopted.settings.etcd})  # the quota to check
        run = replace(run.with_rollback(("adopt", "--undo", *limits)), cluster=replace(cluster, settings=settings))
        certificates = _plan(run.of(surveyed.adopted), steps.CERTIFICATES, surveyed.facts, surveyed.pki)
        stages = [playbook_stage(run, surveyed.adopted, certificates), *(_turn(run, surveyed, name) for name in order)]
        if self.limit:
            return Proposal(run, stages, summary=summary)
        require_writable(self.path, surveyed.draft.files)
        stages += [action("inventory", f"replace {self.path}", partial(self._commit, surveyed)), _LAST_STEP]
        return _with_up(run, surveyed.adopted, stages, Prompt.CLUSTER_NAME, summary)

    def _commit(self, surveyed: Survey, run: Run) -> Applied:
        """Pass the point of no return, unless the hosts have come to fail a check of `up`."""
        _check_up(replace(run.of(surveyed.adopted), emit=ignore), None)
        replace_inventory(self.path, surveyed.adopted.inventory, surveyed.draft.files)
        run.memory[ONE_WAY] = "begun"
        return Applied(replace(run, cluster=replace(load_inventory(self.path), forks=run.cluster.forks)))


def _propose_rest(run: Run) -> Proposal[AdoptionSummary]:
    """Propose what is left of an adoption whose inventory no longer has `managed_by`."""
    wanted = (IS_FOREIGN, IS_DONE, steps.IS_FINAL, _LACKS_UP)
    host_facts = on_all(run.connections, lambda _name, host: read_facts(host, wanted))
    foreign = [name for name, facts in host_facts.items() if facts[IS_FOREIGN]]
    require_reachable(run, run.unreachable.keys() - run.cluster.away, is_adopted=not foreign)
    if waiting := [name for name in foreign if not host_facts[name][IS_DONE]]:
        raise PreflightFailed(
            f"the inventory has no `cluster.managed_by`, but kubeadm still has {named(waiting)}",
            hint=Advice("add `managed_by: kubeadm` again: {} removes it when all hosts are taken over", "adopt"),
        )
    if not (foreign or run.previous or any(facts[_LACKS_UP] for facts in host_facts.values())):
        return Proposal(run, (), summary=AdoptionSummary())
    if not (
        foreign and any(facts[steps.IS_FINAL] for facts in host_facts.values())
    ):  # else nodes may lack a kube-proxy
        _check_up(run, None)
    return _with_up(run, run.cluster, [_LAST_STEP] if foreign else [], Prompt.NONE, AdoptionSummary())


def _check_up(run: Run, pki: Pki | None) -> PlanContext:
    """Make all checks of the `up` that ends the adoption, and fetch its artifacts."""
    planned = check_and_plan(run, PlaybookRequest(builtin_playbook("up"), limit=run.limit, assume=as_adopted, pki=pki))
    if planned.skipped:
        raise planned.skipped
    return planned


def as_adopted(_host: str, facts: Facts) -> Facts:
    """Return a host's preflight facts without the traces of kubeadm that the adoption removes."""
    replaced = (containerd.UNIT, kubelet.UNIT, etcd.UNIT)
    running = tuple(replace(service, managed=service.managed or service.unit in replaced) for service in facts[RUNNING])
    return facts.merged(Facts({IS_FOREIGN: False, IS_MANAGED: True, RUNNING: running, CommandOverrides(): ()}))


def _turn(run: Run, surveyed: Survey, name: str) -> Stage:
    """Return the stage that takes over a host. It is planned again when it is due: earlier stages do a part of it."""
    alone = replace(run, cluster=surveyed.adopted, connections={name: run.connections[name]})
    plan = partial(_plan, alone, steps.TURN, surveyed.facts, surveyed.pki)

    def apply(run: Run, _shown: Plan) -> Plan:
        done = apply_late_plan(run, surveyed.adopted, plan())
        wait_until_healthy(run.cluster, run.connections, name, run.emit)
        return done

    return Stage(plan().plan, apply)


def _last_step(run: Run) -> Plan:
    planned = _plan(run, steps.LAST_STEP, facts_of(gather_initial_facts(run.cluster, run.connections)), None)
    # Stored first: another machine needs it to resume.
    with storing_inventory(run, run.cluster, run.connections, builtin_playbook("up")):
        return apply_late_plan(run, run.cluster, planned)


_LAST_STEP = action("last-step", "replace kube-proxy and CoreDNS", _last_step, reported=False)


def _with_up(
    run: Run, adopted: Cluster, stages: Sequence[Stage], prompt: Prompt, summary: AdoptionSummary
) -> Proposal[AdoptionSummary]:
    """Propose the stages and then `up` and a backup. The health check follows the end of the operation."""
    health = ExitStack()

    def work(run: Run) -> Plan:
        planned = check_and_plan(run, PlaybookRequest(builtin_playbook("up"), limit=run.limit))
        health.enter_context(require_healthy_after(run.cluster, run.connections, planned, run.emit))
        return apply_late_plan(run, run.cluster, planned)

    up = action("up", "apply the inventory, as `up` does", work, reported=False)
    backup = TakeBackups().propose(run).stages if adopted.settings.backup.on else ()
    return Proposal(run, [*stages, up, *backup], prompt, summary=summary, around=lambda _run: health, health=adopted)


def _order(cluster: Cluster, limit: Sequence[str], done: Collection[str], begun: Collection[str]) -> list[str]:
    """Return the hosts to take over: one whose turn was interrupted, then the workers, etcd and the control plane."""
    wanted = {host.name for host in apply_limit(cluster, limit)} | set(begun)
    hosts = sorted(cluster.hosts, key=lambda host: (host.name not in begun, host.is_control_plane, host.is_etcd))
    return [host.name for host in hosts if host.name in wanted and host.name not in done]


def _plan(run: Run, playbook: Playbook, facts: Mapping[str, Facts], pki: Pki | None) -> PlanContext:
    return build_plan(
        Scope(run.cluster, run.connections, facts, playbook, run.emit, pki=pki, extra_steps=steps.adoption_steps)
    )


def _require_backup(run: Run) -> None:
    """Raise PreflightFailed without a recent backup that was rehearsed. A dry run, often days ahead, only warns."""
    overview = list_backups(run.cluster, ignore) if run.cluster.settings.backup.on or not run.dry_run else None
    if not overview or not any(
        backup.rehearsed and backup.rehearsed.ok and backup.valid and overview.seen_at - backup.created < BACKUP_AGE
        for backup in overview.backups
    ):
        message = "there is no rehearsed backup of the last 24 hours"
        hint = Advice("{}, then {}", "backup run", "backup rehearse --identity backup.key")
        if not run.dry_run:
            raise PreflightFailed(message, hint=hint)
        run.emit(Note(f"would block the run: {message}; {hint}", level="warning"))
