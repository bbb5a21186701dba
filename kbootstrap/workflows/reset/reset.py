"""`reset`: remove kbootstrap from the hosts, and report what remains."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass

from kbootstrap.engine.journal import log_events, state_dir
from kbootstrap.engine.lock import hold_lock
from kbootstrap.engine.plan import HostSteps, Plan, host_steps, make_plan, needed_facts
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.runner import Runner
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.grouping import named
from kbootstrap.layouts.setup import IS_FOREIGN
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.steps.package import INSTALLED
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import Run, journaled_run
from kbootstrap.workflows.converge.dry_run import require_unlocked
from kbootstrap.workflows.hosts.access import connect_hosts
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.reset.steps import KEEP_DATA_PATH, PHASES, ResetOptions, managed_host_guard, volumes_dir

_LEFTOVERS = {
    "/var/log/kbootstrap (the journal)": "[ -d /var/log/kbootstrap ]",
    f"{KEEP_DATA_PATH} (etcd's data, the keys and the backups)": f"[ -d {KEEP_DATA_PATH} ]",
    "packages that kbootstrap installed (--packages removes them)": f"[ -s {INSTALLED} ]",
    **{
        f"{directory} (a separate file system, now empty)": f"mountpoint -q {directory}"
        for directory in ("/var/lib/etcd", "/var/lib/kubelet", "/var/lib/containerd")
    },
}
_UNTIL_REBOOT = "kernel parameters and modules (until the next boot)"


@dataclass(frozen=True, slots=True)
class PreparedReset:
    """A reset that is ready to start: the hosts are connected and locked, and the changes are planned."""

    cluster: Cluster
    connections: Mapping[str, Connection]
    plan: Plan
    untouched: tuple[str, ...]
    """Hosts on which kbootstrap has installed nothing."""
    run: Run


@dataclass(frozen=True, slots=True)
class ResetResult:
    """The number of changes that a reset made, and what it left on each host."""

    changes: int
    leftovers: Mapping[str, tuple[str, ...]]
    """What remains, by host."""


@contextmanager
def prepare_reset(
    cluster: Cluster,
    hosts: Sequence[Host],
    playbook: Playbook,
    removal: ResetOptions,
    run: Run,
    *,
    dry_run: bool = False,
) -> Iterator[PreparedReset]:
    """Connect to the hosts, lock them unless `dry_run`, and plan the reset. Raises if one is unreachable or locked."""
    with connect_hosts(cluster, hosts) as connections, nullcontext() if dry_run else hold_lock(connections, run.owner):
        if dry_run:
            require_unlocked(connections)
        yield plan_reset(cluster, connections, playbook, removal, run)


def plan_reset(
    cluster: Cluster, connections: Mapping[str, Connection], playbook: Playbook, removal: ResetOptions, run: Run
) -> PreparedReset:
    """Plan a reset of hosts that are already connected and locked."""
    steps = {name: _steps(playbook, cluster, cluster.host(name), removal) for name in connections}
    is_managed = managed_host_guard(removal)
    seen = on_all(
        connections, lambda name, host: read_facts(host, (is_managed, IS_FOREIGN, *needed_facts(steps[name])))
    )
    managed = {name: wanted for name, wanted in steps.items() if seen[name][is_managed]}
    if foreign := [name for name in managed if seen[name][IS_FOREIGN]]:  # backups and drills leave files on them
        raise PreflightFailed(
            f"kubeadm or kubespray has installed {named(foreign)}; nothing was changed",
            hint="reset these hosts with that tool; if an adoption has begun, first run `kbootstrap adopt --undo`",
        )
    plan = make_plan(playbook, managed, seen)
    return PreparedReset(cluster, connections, plan, tuple(name for name in steps if name not in managed), run)


def _steps(playbook: Playbook, cluster: Cluster, host: Host, removal: ResetOptions) -> HostSteps:
    return host_steps(playbook, lambda phase: PHASES[phase.phase](cluster, host, removal))


def run_reset(ready: PreparedReset) -> ResetResult:
    """Remove kbootstrap from the hosts as planned. After an interruption, running it again completes the reset."""
    run = ready.run
    with (
        log_events(state_dir(ready.cluster.name), run.owner.run, run.emit) as sink,
        journaled_run(ready.connections, ready.plan, run),
    ):
        Runner(
            plan=ready.plan,
            connections=ready.connections,
            deliver=lambda _connection, _digests: "",
            checks=lambda _task: (),
            emit=sink,
            scale=ready.cluster.settings.timeouts.scale,
            stop=run.stop,
        ).run()
    touched = {task.host for task in ready.plan.tasks}
    left = on_all(
        ready.connections, lambda name, connection: _leftovers(connection, ready.cluster) if name in touched else ()
    )
    return ResetResult(ready.plan.changes, left)


def _leftovers(connection: Connection, cluster: Cluster) -> tuple[str, ...]:
    checks = {what: Succeeds(test) for what, test in _LEFTOVERS.items()}
    if volumes := volumes_dir(cluster):
        checks[f"{volumes} (the applications' volumes)"] = Succeeds(f"ls -d {quote(volumes)}/pvc-*")
    seen = read_facts(connection, list(checks.values()))
    return (*(what for what, guard in checks.items() if seen[guard]), _UNTIL_REBOOT)
