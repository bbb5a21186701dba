"""Prepare hosts for an installer: packages, binaries, a running containerd and the images."""

from collections.abc import Mapping, Sequence

from benchmarks.reading import plan_ctx
from kbootstrap.checks.catalogue import CHECKS, CheckContext
from kbootstrap.engine.checks import wait_for_check
from kbootstrap.engine.delivery import serve_artifacts
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.script import task_script
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.steps.step import Change
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

PREPARE_SECONDS = 600.0

BEFORE_KUBERNETES = (
    {"phase": "packages", "components": ["packages"]},
    {"phase": "tools", "hosts": "control-plane", "components": ["control-plane-binaries"]},
    {"phase": "before", "components": ["pki", "host", "node-binaries", "containerd", "images"]},
)
READY = "ready"
"""The phase of `up` that waits for the nodes and DNS."""


def wait_until_ready(cluster: Cluster, connections: Mapping[str, Connection]) -> None:
    """Wait for the same final conditions as `up`, on the first control-plane host."""
    scope = CheckContext(cluster, cluster.first_control_plane, cluster.hosts)
    ready = next(phase for phase in builtin_playbook("up").phases if phase.phase == READY)
    for name in ready.checks:
        wait_for_check(CHECKS[name](scope), scope.host.name, connections, cluster.settings.timeouts.scale)


def script_of(changes: Sequence[Change], fetch: str = "") -> str:
    """Join changes into one script."""
    return task_script(changes, fetch, "done").text if changes else ""


def install(cluster: Cluster, phases: Sequence[object], later: Sequence[object] = ()) -> Plan:
    """Apply the `phases` of a playbook, without any check. Return the plan, which also has the `later` ones."""
    playbook = Playbook.model_validate({"name": "prepare", "phases": [*phases, *later]})
    applied = {phase.phase for phase in playbook.phases[: len(phases)]}
    addresses = {host.name: str(host.address) for host in cluster.hosts}
    with connect_hosts(cluster) as connections:
        planned = plan_ctx(cluster, connections, playbook)
        with serve_artifacts(planned.artifacts.all, addresses, "http") as deliver:

            def apply(name: str, connection: Connection) -> None:
                for task in (task for task in planned.plan.tasks_on(name) if task.phase in applied):
                    digests = [digest for change in task.changes for digest in change.artifact_digests]
                    script = script_of(task.changes, deliver(connection, digests))
                    connection.run_script(script, timeout=PREPARE_SECONDS).require()

            on_all(connections, apply)
    return planned.plan
