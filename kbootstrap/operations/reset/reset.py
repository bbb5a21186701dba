"""`reset`: remove kbootstrap from the hosts, and report what remains."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from math import ceil
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from kbootstrap.components import disks
from kbootstrap.engine.plan import HostSteps, Plan, Task, host_steps, make_plan, needed_facts
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.installed.runs import HOST_JOURNAL
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.directories import DirectoryEntries, DiskUsage, MountsIn
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.facts.system.paths import KEPT_DATA
from kbootstrap.grouping import named
from kbootstrap.hosts.lost import lost_host_advice
from kbootstrap.layouts.setup import IS_FOREIGN
from kbootstrap.model.cluster import Cluster, volumes_dir
from kbootstrap.operations.reset.contents import BACKUPS, BINARIES, CACHE, DATA, PROGRAMS, RUN_ID
from kbootstrap.operations.reset.data import IS_RELEASED, disposals, release
from kbootstrap.operations.reset.steps import PHASES, own_directories, removable_directories
from kbootstrap.operations.reset.target import HAS_DOCKER, IS_MANAGED, Purpose, ResetOptions, Target, target_facts
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import script_stage
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import sh
from kbootstrap.steps.deletion import Deleted, MovedAside
from kbootstrap.steps.package import INSTALLED
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_HAS_PACKAGES = Succeeds(sh(t"[ -s {INSTALLED} ]"))

_JOURNAL = PurePosixPath(HOST_JOURNAL).parent
_OTHERS = {
    f"{_JOURNAL} (the journal)": Succeeds(sh(t"[ -d {_JOURNAL} ]")),
    "packages that kbootstrap installed (`reset --packages` removes them)": Succeeds(sh(t"[ -s {INSTALLED} ]")),
    f"{disks.CONTAINERD.path} (images and containers, which may be Docker's too)": Succeeds(
        sh(t"{HAS_DOCKER.command} && ls -d {disks.CONTAINERD.path}/io.containerd.*")
    ),
    **{f"{one.path} (a separate file system)": Succeeds(sh(t"mountpoint -q {one.path}")) for one in disks.DIRECTORIES},
}
_UNTIL_REBOOT = "kernel parameters and modules (until the next boot)"

_SPACE = DiskSpace(KEPT_DATA)


@dataclass(slots=True)
class ResetSummary:
    """What a reset leaves."""

    untouched: tuple[str, ...]
    """The hosts on which kbootstrap has installed nothing."""
    backups: PurePosixPath | None = None
    """Where the hosts' backups are moved to, if they are."""
    leftovers: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """What remains afterward, by host."""


@dataclass(frozen=True, slots=True)
class Reset:
    """Removes kbootstrap from the hosts of `limit`, even from those in maintenance."""

    cluster: Cluster
    limit: tuple[str, ...] = ()
    keep_data: bool = False
    packages: bool = False

    @property
    def names(self) -> list[str]:
        return [host.name for host in apply_limit(self.cluster, self.limit)]

    @property
    def is_whole(self) -> bool:
        return len(self.names) == len(self.cluster.hosts)

    @property
    def request(self) -> Request:
        return Request(Kind.RESET if self.is_whole else Kind.RESET_HOSTS, "reset")

    def needs(self, cluster: Cluster) -> Needs:
        return Needs(self.limit, including=self.names, if_lost=self._if_lost)

    def propose(self, run: Run) -> Proposal[ResetSummary]:
        options = ResetOptions(Purpose.KEEP_DATA if self.keep_data else Purpose.RESET, run.owner.run, self.packages)
        planned = plan_reset(run.cluster, run.targets, options)
        stage = script_stage(planned.plan)
        keeps_backups = self.keep_data and any(target.found(BACKUPS) for target in planned.targets.values())
        summary = ResetSummary(
            tuple(name for name in run.targets if name not in planned.targets),
            options.kept / BACKUPS.names if keeps_backups else None,
        )

        def apply(run: Run, plan: Plan) -> None:
            stage.apply(run, plan)
            summary.leftovers = {**dict.fromkeys(run.targets, ()), **planned.read_leftovers(run.connections)}

        prompt = Prompt.CLUSTER_NAME if stage.plan.changes else Prompt.NONE
        return Proposal(run, [replace(stage, apply=apply)], prompt, summary=summary)

    def _if_lost(self, cluster: Cluster, lost: Sequence[str], connections: Mapping[str, Connection]) -> Advice:
        if {*self.names} <= {*lost}:
            return lost_host_advice(cluster, lost, connections)
        limit = (word for pattern in (*self.limit, *(f"!{name}" for name in lost)) for word in ("--limit", pattern))
        flags = (flag for flag, is_set in (("--keep-data", self.keep_data), ("--packages", self.packages)) if is_set)
        return Advice("{} resets the others", ("reset", *limit, *flags))


class PlannedReset(NamedTuple):
    """The plan of a reset, and the hosts that kbootstrap has changed, by name."""

    plan: Plan
    targets: Mapping[str, Target]

    def read_leftovers(self, connections: Mapping[str, Connection]) -> dict[str, tuple[str, ...]]:
        """Return what is left on each of the hosts once the plan is applied."""
        hosts = {name: connections[name] for name in self.targets}
        return on_all(hosts, lambda name, host: read_leftovers(self.targets[name], host))


def plan_reset(cluster: Cluster, connections: Mapping[str, Connection], options: ResetOptions) -> PlannedReset:
    """Plan a reset of those hosts that kbootstrap has changed.

    Raises PreflightFailed for another tool's hosts, and for what would stop the reset halfway.
    """
    playbook, common = builtin_playbook("reset"), (IS_MANAGED, _HAS_PACKAGES, IS_FOREIGN, IS_RELEASED)
    seen = on_all(
        connections, lambda name, host: read_facts(host, (*common, *target_facts(cluster, cluster.host(name))))
    )
    targets = {
        name: Target(cluster, cluster.host(name), options, facts)
        for name, facts in seen.items()
        if facts[IS_MANAGED] or (options.packages and facts[_HAS_PACKAGES])
    }
    if foreign := [name for name in targets if seen[name][IS_FOREIGN]]:  # backups and drills leave files on them
        raise PreflightFailed(
            f"kubeadm or kubespray has installed {named(foreign)}",
            hint=Advice("reset these hosts with that tool; if an adoption has begun, first complete it: {}", "adopt"),
            code="reset-foreign-host",
        )
    steps = {name: _steps(playbook, target) for name, target in targets.items()}
    facts = on_all(
        {name: connections[name] for name in targets},
        lambda name, host: read_facts(host, (*needed_facts(steps[name]), *obstacle_facts(targets[name]))),
    )
    installed = (name for name in targets if seen[name][IS_MANAGED])
    if problems := [problem for name in installed for problem in obstacles(targets[name], facts[name])]:
        raise PreflightFailed(
            "the hosts cannot be reset", problems, hint="fix the problems above, then run the same command again"
        )
    plan = make_plan(playbook, steps, facts)
    # The run itself stores records on each host that it changes.
    changed = {task.host for task in plan.tasks if task.changes or not seen[task.host][IS_RELEASED]}
    tasks = (
        _releasing(task, targets[task.host]) if task.phase == "marks" and task.host in changed else task
        for task in plan.tasks
    )
    return PlannedReset(replace(plan, tasks=tuple(tasks)), targets)


def _steps(playbook: Playbook, target: Target) -> HostSteps:
    """Return a host's steps. If only packages are left on it, a kubelet or an etcd there is the user's."""
    phases = PHASES if target.facts[IS_MANAGED] else {"system": PHASES["system"]}
    return host_steps(playbook, lambda phase: phases[phase.phase](target) if phase.phase in phases else ())


def _releasing(task: Task, target: Target) -> Task:
    return replace(task, changes=(*task.changes, release(target, removable_directories(target))))


def read_leftovers(target: Target, connection: Connection) -> tuple[str, ...]:
    """Return a phrase for each thing that is still on the host. Raises CommandFailed."""
    directories, volumes = own_directories(target), target.local_volumes
    listed = (*directories, KEPT_DATA, *filter(None, [volumes]))
    facts = read_facts(connection, (*map(DirectoryEntries, listed), *_OTHERS.values()))
    runs = [KEPT_DATA / run for run in facts[DirectoryEntries(KEPT_DATA)] if fnmatchcase(run, RUN_ID)]
    data = {run: f"the data that {'this' if run == target.options.kept else 'an earlier'} run has kept" for run in runs}
    if volumes and {*facts[DirectoryEntries(volumes)]} - {"lost+found"}:
        data[volumes] = "not volumes of this cluster" if target.options.purpose == Purpose.RESET else "volumes"
    others = []
    for directory in directories:
        for name in facts[DirectoryEntries(directory)]:
            if holds := next((one.holds for one in DATA if one.directory == directory and one.has(name)), ""):
                data[directory / name] = holds
            elif name != "lost+found" and directory / name not in (*directories, volumes_dir(target.cluster)):
                others.append(f"{directory / name} (not kbootstrap's)")
    sizes = read_facts(connection, [*map(DiskUsage, data)])
    return (
        *(f"{path} ({holds}{_size(sizes[DiskUsage(path)])})" for path, holds in data.items()),
        *others,
        *(what for what, test in _OTHERS.items() if facts[test]),
        _UNTIL_REBOOT,
    )


def _size(size: int | None) -> str:
    return "" if size is None else f", {ceil(size / 2**20):,} MiB"


def _mounts(target: Target) -> MountsIn:
    """Leaves out the temporary data of pods, which is named by patterns: the reset unmounts their volumes itself."""
    steps = (step for step in disposals(target) if isinstance(step, Deleted | MovedAside))
    data = (path for step in steps for path in step.paths if isinstance(path, PurePosixPath))
    return MountsIn((*data, *(path for content in (*PROGRAMS, BINARIES, CACHE) for path in target.found(content))))


def _moved(target: Target) -> list[PurePosixPath]:
    steps = (step for step in disposals(target) if isinstance(step, MovedAside))
    return [path for step in steps if step.directory.is_relative_to(KEPT_DATA) for path in step.paths]


def obstacle_facts(target: Target) -> Sequence[Fact[Any]]:
    """Return the facts that `obstacles` needs."""
    moved = _moved(target)
    return (_mounts(target), _SPACE, *map(DiskUsage, moved), *(DiskSpace(path.parent) for path in moved))


def obstacles(target: Target, facts: Facts) -> Iterator[Problem]:
    """Report what the user must change before a host can be reset."""
    name, space = target.host.name, facts[_SPACE]
    for mount in facts[_mounts(target)]:
        message = f"a file system is mounted at {mount}, within what the reset removes"
        yield Problem.of(name, "reset-mounted", message, "unmount it on the host; its files then stay on it")
    copied = [path for path in _moved(target) if facts[DiskSpace(path.parent)].mount != space.mount]
    needed = sum(facts[DiskUsage(path)] or 0 for path in copied)
    if space.mount and needed > space.free_bytes:
        yield Problem.of(
            name,
            "reset-no-space",
            f"keeping {', '.join(map(str, copied))} needs {needed >> 20:,} MiB in {KEPT_DATA},"
            f" and {space.free_bytes >> 20:,} MiB are free",
            f"free space there, or make {KEPT_DATA} a link to a directory on a larger disk",
        )
