"""`reset`: remove kbootstrap from the hosts, and report what remains."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from kbootstrap.engine.plan import HostSteps, Plan, host_steps, make_plan, needed_facts
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import Advice, PreflightFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.grouping import named
from kbootstrap.hosts.lost import lost_host_advice
from kbootstrap.layouts.setup import IS_FOREIGN
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.reset.steps import (
    IS_RELEASED,
    KEEP_DATA_PATH,
    PHASES,
    RELEASE_HOST,
    ResetOptions,
    managed_host_guard,
    volumes_dir,
)
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import script_stage
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.request import Kind, Request
from kbootstrap.steps.package import INSTALLED
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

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


@dataclass(slots=True)
class ResetSummary:
    """What a reset leaves."""

    untouched: tuple[str, ...]
    """The hosts on which kbootstrap has installed nothing."""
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
        removal = ResetOptions(KEEP_DATA_PATH / run.owner.run if self.keep_data else None, self.packages)
        stage = script_stage(plan_reset(run.cluster, run.targets, removal))
        summary = ResetSummary(tuple(name for name in run.targets if not stage.plan.tasks_on(name)))

        def apply(run: Run, plan: Plan) -> None:
            stage.apply(run, plan)
            summary.leftovers = on_all(
                run.targets, lambda name, host: () if name in summary.untouched else _leftovers(host, run.cluster)
            )

        prompt = Prompt.CLUSTER_NAME if stage.plan.changes else Prompt.NONE
        return Proposal(run, [replace(stage, apply=apply)], prompt, summary=summary)

    def _if_lost(self, cluster: Cluster, lost: Sequence[str], connections: Mapping[str, Connection]) -> Advice:
        if {*self.names} <= {*lost}:
            return lost_host_advice(cluster, lost, connections)
        limit = (word for pattern in (*self.limit, *(f"!{name}" for name in lost)) for word in ("--limit", pattern))
        flags = (flag for flag, is_set in (("--keep-data", self.keep_data), ("--packages", self.packages)) if is_set)
        return Advice("{} resets the others", ("reset", *limit, *flags))


def plan_reset(cluster: Cluster, connections: Mapping[str, Connection], removal: ResetOptions) -> Plan:
    """Plan a reset of those hosts that kbootstrap has changed. Raises PreflightFailed for another tool's hosts."""
    playbook = builtin_playbook("reset")
    steps = {name: _steps(playbook, cluster, cluster.host(name), removal) for name in connections}
    is_managed, is_installed = managed_host_guard(removal), managed_host_guard(ResetOptions())
    common = (is_managed, is_installed, IS_FOREIGN, IS_RELEASED)
    facts = on_all(connections, lambda name, host: read_facts(host, (*common, *needed_facts(steps[name]))))
    managed = {name: wanted for name, wanted in steps.items() if facts[name][is_managed]}
    if foreign := [name for name in managed if facts[name][IS_FOREIGN]]:  # backups and drills leave files on them
        raise PreflightFailed(
            f"kubeadm or kubespray has installed {named(foreign)}",
            hint=Advice("reset these hosts with that tool; if an adoption has begun, first complete it: {}", "adopt"),
            code="reset-foreign-host",
        )
    for name, phases in managed.items():
        if not facts[name][is_installed]:  # only packages are left: a containerd there is the user's
            managed[name] = {phase: phases[phase] if phase == "system" else () for phase in phases}
    plan = make_plan(playbook, managed, facts)
    # The run itself stores records on each host that it changes.
    changed = {task.host for task in plan.tasks if task.changes or not facts[task.host][IS_RELEASED]}
    tasks = (
        replace(task, changes=(*task.changes, RELEASE_HOST)) if task.phase == "marks" and task.host in changed else task
        for task in plan.tasks
    )
    return replace(plan, tasks=tuple(tasks))


def _steps(playbook: Playbook, cluster: Cluster, host: Host, removal: ResetOptions) -> HostSteps:
    return host_steps(playbook, lambda phase: PHASES[phase.phase](cluster, host, removal))


def _leftovers(connection: Connection, cluster: Cluster) -> tuple[str, ...]:
    checks = {what: Succeeds(test) for what, test in _LEFTOVERS.items()}
    if volumes := volumes_dir(cluster):
        checks[f"{volumes} (the applications' volumes)"] = Succeeds(f"ls -d {quote(volumes)}/pvc-*")
    facts = read_facts(connection, list(checks.values()))
    return (*(what for what, guard in checks.items() if facts[guard]), _UNTIL_REBOOT)
