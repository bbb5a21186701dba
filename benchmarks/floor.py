"""The lower bound ("floor") of `up`: only the work that the hosts themselves have to do.

The scripts that `up` would send are planned beforehand, all artifacts are already on the hosts (`fetch` only links a
file), and packages are installed. The timed part sends each phase's script with `ssh HOST sh`, in the playbook's order
and parallelism, without gathering facts or running checks, and waits until the nodes and DNS are ready. The
difference from `up` is therefore Python, fact gathering, planning, locking,
checks, the journal, the delivery of the artifacts and the installation of packages.
"""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field
from functools import partial

from benchmarks.contest import nothing
from benchmarks.reading import plan_ctx
from benchmarks.testbed import Testbed
from kbootstrap.checks.catalogue import CHECKS, KUBECTL, CheckContext
from kbootstrap.engine.delivery import ArtifactDelivery, serve_artifacts
from kbootstrap.engine.graph import Milestone, TaskGraph, TaskId, task_graph
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.script import task_script
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.planner import PlanContext
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.steps.step import Change
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

STORE = "/var/cache/benchmark"
"""The directory on the hosts that holds the artifacts, by digest."""
LINK = f'fetch() {{ while [ $# -gt 0 ]; do ln -f "{STORE}/$1" "$2"; shift 2; done; }}\n'
API_ANSWERS = f"until {KUBECTL} get --raw /readyz >/dev/null 2>&1; do sleep 0.1; done\n"
"""Must be waited for explicitly, because the preceding checks are skipped."""
PREPARE_SECONDS = 600.0
READY = "ready"
"""The phase of `up` that waits for the nodes and DNS."""


@dataclass(slots=True)
class Floor:
    """The lower-bound installation, prepared again before every run."""

    testbed: Testbed
    bare: bool = False
    """Whether the hosts start bare, so that the scripts also fetch the artifacts and install the packages."""
    _artifact_server: ExitStack = field(default_factory=ExitStack)
    _scripts: Mapping[TaskId, str] = field(default_factory=dict)
    _waits: TaskGraph = field(default_factory=dict)

    def prepare(self) -> None:
        """Recreate the hosts, install artifacts and packages, and plan the remaining scripts."""
        self.testbed.renew()
        cluster = self.testbed.cluster
        with connect_hosts(cluster) as connections:
            found, fetch = plan_ctx(cluster, connections), LINK
            if self.bare:
                fetch = self._artifact_server.enter_context(_artifact_server(cluster, found))(
                    connections[self.testbed.first], ()
                )
            else:
                supply(cluster, connections, found)
                found = plan_ctx(cluster, connections)
        self._scripts = _scripts(cluster, found.plan, fetch)
        self._waits = task_graph(found.plan)

    def run(self) -> None:
        """Run each script as soon as its dependencies have finished."""
        jobs: dict[TaskId | Milestone, Future[None]] = {}
        with (
            self._artifact_server,
            ThreadPoolExecutor(len(self._waits)) as pool,
        ):  # a thread each, so waiting blocks no other
            for job, before in self._waits.items():
                script = self._scripts[job] if isinstance(job, TaskId) else ""
                send = (
                    partial(self.testbed.ssh.run, job.host, script) if isinstance(job, TaskId) and script else nothing
                )
                jobs[job] = pool.submit(_after, [jobs[name] for name in before], send)
        for sent in jobs.values():
            sent.result()


def _after(before: Sequence[Future[None]], work: Callable[[], object]) -> None:
    for other in before:
        other.result()
    work()


def _scripts(cluster: Cluster, plan: Plan, fetch: str) -> dict[TaskId, str]:
    """The script for each host and phase; empty if there is nothing to do."""
    scripts = {TaskId(task.phase, task.host): script_of(task.changes, fetch) for task in plan.tasks}
    for job, script in scripts.items():
        if job.phase == "cluster":
            scripts[job] = API_ANSWERS + script
    ready = plan.phase(READY)
    for host in plan.hosts(ready):
        scripts[TaskId(ready.phase, host)] = until_ready(cluster)
    return scripts


def until_ready(cluster: Cluster) -> str:
    """A script for the first control-plane host that waits for the same final conditions as `up`."""
    scope = CheckContext(cluster, cluster.control_planes[0], cluster.hosts)
    ready = next(phase for phase in builtin_playbook("up").phases if phase.phase == READY)
    return "set -e\n" + "".join(f"(\n{CHECKS[name](scope).script()})\n" for name in ready.checks)


def script_of(changes: Sequence[Change], fetch: str = LINK) -> str:
    """Join changes into one script. The default `fetch` links the artifacts that `supply` has copied."""
    return task_script(changes, fetch, "done").text if changes else ""


def supply(cluster: Cluster, connections: Mapping[str, Connection], found: PlanContext) -> None:
    """Copy a plan's artifacts to the hosts that need them, and install its packages."""
    with _artifact_server(cluster, found) as deliver:

        def bring(name: str, connection: Connection) -> None:
            tasks = [task for task in found.plan.tasks if task.host == name]
            digests = sorted(
                {sha256 for task in tasks for change in task.changes for sha256 in change.artifact_digests}
            )
            fetches = "\n".join(f"fetch {sha256} {STORE}/{sha256}" for sha256 in digests)
            script = f"set -eu\nmkdir -p {STORE}\n{deliver(connection, digests)}\n{fetches}\n"
            connection.run_script(script, timeout=PREPARE_SECONDS).require()
            packages = [change for task in tasks if task.phase == "packages" for change in task.changes]
            connection.run_script(script_of(packages), timeout=PREPARE_SECONDS).require()

        on_all(connections, bring)


def _artifact_server(cluster: Cluster, found: PlanContext) -> AbstractContextManager[ArtifactDelivery]:
    return serve_artifacts(found.artifacts.all, {host.name: str(host.address) for host in cluster.hosts}, "depot")
