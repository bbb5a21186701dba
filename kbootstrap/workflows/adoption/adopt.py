"""`adopt`: hand the hosts of a kubeadm cluster to kbootstrap one at a time, or back to kubeadm.

While the inventory has `managed_by`, every host can go back. Replacing the inventory is the point of no return; the
last step, which replaces kube-proxy and CoreDNS, follows it.
"""

import shutil
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from kbootstrap.components.node import kube_proxy
from kbootstrap.components.service import unit_path
from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.runner import Runner
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import InvalidInput, PreflightFailed, Problem, Unhealthy
from kbootstrap.events import Sink, ignore
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.baseline import BASELINE
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.grouping import named
from kbootstrap.layouts.setup import IN_ADOPTION, IS_FOREIGN
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import quorum
from kbootstrap.model.yaml.edit import replace_text
from kbootstrap.pki.ca import Pki
from kbootstrap.steps.step import Change, fingerprint
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.adoption import steps
from kbootstrap.workflows.adoption.survey import IS_DONE, Survey, survey
from kbootstrap.workflows.backups.overview import list_backups
from kbootstrap.workflows.converge.apply import Run, execute_plan, journaled_run
from kbootstrap.workflows.converge.dry_run import start_run
from kbootstrap.workflows.hosts.access import connect_hosts, connect_reachable, require_all
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.hosts.phases import reported_phase
from kbootstrap.workflows.planning.planner import InitialFacts, PlanContext, build_plan, gather_initial_facts
from kbootstrap.workflows.status.diagnosis import degraded
from kbootstrap.workflows.status.status import read_basic_status

BACKUP_AGE = timedelta(days=1)
HEALTHY_SECONDS = 180
"""Timeout for the cluster to be healthy after a host's turn, before scaling."""
SETTLE_SECONDS = 10
"""A pause after a control-plane host's turn: a load balancer must notice its apiserver before the next one stops."""
_IS_FINAL = Succeeds(f"[ -e {steps.FINAL} ] || [ -e {unit_path(kube_proxy.UNIT)} ]")
_LACKS_UP = Succeeds(f"[ -d {steps.ARCHIVE} ] && [ ! -e {BASELINE} ]")


@dataclass(frozen=True, slots=True)
class Adoption:
    """The outcome of a run, or of its dry run. `remaining` are the hosts that kubeadm still has afterward."""

    inventory: str
    plan: Plan
    remaining: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class AdoptOptions:
    """`path` is the inventory's, and `discarded` names the settings to leave out."""

    path: Path
    limit: tuple[str, ...] = ()
    discarded: tuple[str, ...] = ()
    dry_run: bool = False


def adopt(cluster: Cluster, options: AdoptOptions, emit: Sink) -> Adoption:
    """Take over the hosts in the limit. Without a limit, replace the inventory afterward; `finish` must follow.

    Raises PreflightFailed before any change. After any other error, running it again continues.
    """
    with (
        connect_hosts(cluster) as connections,
        start_run(cluster, connections, new_owner("adopt"), emit, dry_run=options.dry_run) as run,
    ):
        found = survey(cluster, options.path, connections, options.discarded, run.emit)
        done, begun = found.hosts_with(IS_DONE), found.hosts_with(IN_ADOPTION)
        order = _order(cluster, options.limit, done, begun)
        _require_healthy(cluster, connections, set(begun) - set(done))
        if not (begun or options.dry_run):
            _require_backup(cluster)
        remaining = tuple(host.name for host in cluster.hosts if host.name not in (*done, *order))
        certificates = _plan(found.adopted, steps.CERTIFICATES, connections, found.looks, found.pki, run.emit)
        if options.dry_run:
            turns = [_turn(found, name, connections, run.emit).plan for name in order]
            return Adoption(found.adopted.inventory, _joined([certificates.plan, *turns]), remaining)
        with journaled_run(connections, _Changes(len(order)), run):
            plans = [execute_plan(found.adopted, connections, certificates, run)]
            for name in order:
                plans.append(execute_plan(found.adopted, connections, _turn(found, name, connections, run.emit), run))
                _wait_until_healthy(cluster, connections, name, run.emit)
        if not (remaining or options.limit):
            _replace_inventory(options.path, found.adopted.inventory)
        return Adoption(found.adopted.inventory, _joined(plans), remaining)


@dataclass(frozen=True, slots=True)
class _Changes:
    changes: int


def _order(cluster: Cluster, limit: Sequence[str], done: Collection[str], begun: Collection[str]) -> list[str]:
    """Return the hosts to take over: one whose turn was interrupted, then the workers, then the control plane."""
    wanted = {host.name for host in apply_limit(cluster, limit)} | set(begun)
    hosts = sorted(cluster.hosts, key=lambda host: (host.name not in begun, host.is_control_plane))
    return [host.name for host in hosts if host.name in wanted and host.name not in done]


def _plan(
    cluster: Cluster,
    playbook: Playbook,
    connections: Mapping[str, Connection],
    looks: Mapping[str, InitialFacts],
    pki: Pki | None,
    emit: Sink,
) -> PlanContext:
    return build_plan(cluster, connections, looks, playbook, Path(), emit, pki=pki, extra_steps=steps.adoption_steps)


def _turn(found: Survey, name: str, connections: Mapping[str, Connection], emit: Sink) -> PlanContext:
    return _plan(found.adopted, steps.TURN, {name: connections[name]}, found.looks, found.pki, emit)


def _joined(plans: Sequence[Plan]) -> Plan:
    """Return one plan with the tasks of all, for display."""
    phases = dict.fromkeys(phase.phase for plan in plans for phase in plan.playbook.phases)
    playbook = Playbook(name="adopt", phases=tuple(Phase(phase=name) for name in phases))
    return Plan(playbook, tuple(task for plan in plans for task in plan.tasks))


def _problems(cluster: Cluster, connections: Mapping[str, Connection]) -> list[Problem]:
    return degraded(read_basic_status(cluster, connections), cluster.settings)


def _require_healthy(cluster: Cluster, connections: Mapping[str, Connection], excused: Collection[str]) -> None:
    """Raise PreflightFailed unless all hosts are healthy, except those whose turn was interrupted."""
    if problems := [one for one in _problems(cluster, connections) if one.where not in excused]:
        raise PreflightFailed("the cluster is not healthy; nothing was changed", problems)


def _require_backup(cluster: Cluster) -> None:
    """Raise PreflightFailed without a recent backup that was rehearsed."""
    found = list_backups(cluster, ignore)
    if not any(one.proven and one.valid and found.seen_at - one.created < BACKUP_AGE for one in found.backups):
        raise PreflightFailed(
            "there is no rehearsed backup of the last 24 hours; nothing was changed",
            hint="`kbootstrap backup run`, then `kbootstrap backup rehearse --identity backup.key`",
        )


def _wait_until_healthy(
    cluster: Cluster, connections: Mapping[str, Connection], host: str, emit: Sink, *, only_host: bool = False
) -> None:
    """Wait until the cluster, or only the host, is healthy after its turn. Raises Unhealthy."""
    deadline = time.monotonic() + cluster.settings.timeouts.scaled(HEALTHY_SECONDS)
    with reported_phase(emit, "health", host):
        while problems := [one for one in _problems(cluster, connections) if one.where == host or not only_host]:
            if time.monotonic() > deadline:
                error = Unhealthy(f"the cluster is not healthy after the turn of {host}", problems)
                error.hint = f"`kbootstrap adopt` continues; `kbootstrap adopt --undo --limit {host}` hands it back"
                raise error
            time.sleep(1)
        time.sleep(SETTLE_SECONDS * cluster.host(host).is_control_plane)


def _replace_inventory(path: Path, text: str) -> None:
    """Write the new inventory, and keep the former one, with its comments, beside it. Raises InvalidInput."""
    former = path.with_name(f"{path.name}.before-adoption")
    try:
        shutil.copy2(path, former)
    except OSError as error:
        raise InvalidInput(f"{former} cannot be written: {error.strerror}") from error
    replace_text(path, text)


def is_unfinished(cluster: Cluster) -> bool:
    """Return whether the last step of an adoption, or the `up` after it, has not ended on some host."""
    with connect_hosts(cluster) as connections:
        seen = on_all(connections, lambda _name, host: read_facts(host, (IS_FOREIGN, _LACKS_UP)))
    return any(facts[IS_FOREIGN] or facts[_LACKS_UP] for facts in seen.values())


def finish(cluster: Cluster, emit: Sink, *, dry_run: bool = False) -> Plan:
    """Do the last step, if it is due, for a cluster whose inventory no longer has `managed_by`. `up` must follow.

    Raises PreflightFailed if a host has not had its turn.
    """
    with (
        connect_hosts(cluster) as connections,
        start_run(cluster, connections, new_owner("adopt"), emit, dry_run=dry_run) as run,
    ):
        looks = gather_initial_facts(cluster, connections, dict.fromkeys(connections, (IS_FOREIGN, IS_DONE)))
        foreign = [name for name, look in looks.items() if look.facts[IS_FOREIGN]]
        if waiting := [name for name in foreign if not looks[name].facts[IS_DONE]]:
            raise PreflightFailed(
                f"the inventory has no `cluster.managed_by`, but kubeadm still has {named(waiting)}",
                hint="add `managed_by: kubeadm` again: `kbootstrap adopt` removes it when all hosts are taken over",
            )
        if not foreign:
            return Plan(steps.LAST_STEP, ())
        planned = _plan(cluster, steps.LAST_STEP, connections, looks, None, run.emit)
        return planned.plan if dry_run else execute_plan(cluster, connections, planned, run)


def undo(cluster: Cluster, options: AdoptOptions, emit: Sink) -> Plan:
    """Hand the hosts in the limit back to kubeadm, one at a time. Raises PreflightFailed before any change."""
    if not cluster.settings.managed_by:
        hint = "an adoption cannot be undone after its last step has begun; `kbootstrap adopt` completes that"
        raise PreflightFailed(f"kbootstrap manages {cluster.name}", hint=hint)
    wanted = apply_limit(cluster, options.limit)
    with (
        connect_reachable(cluster) as (connections, failures),
        start_run(cluster, connections, new_owner("adopt --undo"), emit, dry_run=options.dry_run) as run,
    ):
        require_all({host.name: failures[host.name] for host in wanted if host.name in failures})
        seen = on_all(connections, lambda _name, host: read_facts(host, (IN_ADOPTION, IS_DONE, _IS_FINAL)))
        if any(facts[_IS_FINAL] for facts in seen.values()):
            hint = "use the inventory that `kbootstrap adopt` wrote; `kbootstrap inventory recover` gets it back"
            raise PreflightFailed("the adoption cannot be undone: its last step has begun", hint=hint)
        begun = [host.name for host in reversed(wanted) if seen[host.name][IN_ADOPTION]]
        begun.sort(key=lambda name: (seen[name][IS_DONE], not cluster.host(name).is_control_plane))
        change = Change("restore kubeadm's files and daemons", steps.UNDO, fingerprint("undo"))
        playbook = Playbook(name="adopt", phases=(Phase(phase="undo"),))
        plan = Plan(playbook, tuple(Task("undo", name, (change,)) for name in begun))
        if not options.dry_run:
            with journaled_run(connections, plan, run):
                for task in plan.tasks:
                    _undo_host(cluster, connections, Plan(playbook, (task,)), run)
        return plan


def _undo_host(cluster: Cluster, connections: Mapping[str, Connection], plan: Plan, run: Run) -> None:
    """Hand one host back, unless that stops an etcd member that the quorum needs."""
    (task,) = plan.tasks
    members = read_basic_status(cluster, connections).members
    others = sum(bool(member and member.leader) for name, member in members.items() if name != task.host)
    if members.get(task.host) and others < min(quorum(len(members)), len(members) - 1):
        message = f"etcd would lose its quorum without {task.host}"
        raise PreflightFailed(message, hint="first bring the other members back: see `kbootstrap status`")
    scale = cluster.settings.timeouts.scale
    Runner(plan, connections, lambda _host, _digests: "", lambda _task: (), run.emit, scale=scale, stop=run.stop).run()
    _wait_until_healthy(cluster, connections, task.host, run.emit, only_host=True)
