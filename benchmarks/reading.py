"""Plan outside of an operation, and record the scripts with which `up` reads the hosts."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import cast

from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.playbook import Playbook
from kbootstrap.events import ignore
from kbootstrap.health.preflight.checks import preflight_facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.converge import PlaybookRequest, check_and_plan
from kbootstrap.operations.runner.run import Mode, Run
from kbootstrap.planning.component import Scope
from kbootstrap.planning.initial_facts import facts_of, gather_initial_facts
from kbootstrap.planning.planner import PlanContext, build_plan
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.request import Kind, Request
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Connection, Result


def plan_ctx(cluster: Cluster, connections: Mapping[str, Connection], playbook: Playbook | None = None) -> PlanContext:
    """Plan `up` or another playbook, without the checks that only decide whether a run may start."""
    wanted = {name: preflight_facts(cluster, cluster.host(name)) for name in connections}
    gathered = gather_initial_facts(cluster, connections, wanted)
    return build_plan(Scope(cluster, connections, facts_of(gathered), playbook or builtin_playbook("up"), ignore))


def scripts_of_up(cluster: Cluster, connections: Mapping[str, Connection]) -> dict[str, str]:
    """Return all that each host runs while `up` plans, as one script."""
    recorders = {name: _Recorder(connection) for name, connection in connections.items()}
    hosts = {name: cast(Connection, recorder) for name, recorder in recorders.items()}
    run = Run(cluster, hosts, Request(Kind.UP), new_owner(Kind.UP), ignore, Mode.PLAN)
    check_and_plan(run, PlaybookRequest(builtin_playbook("up")))
    return {name: "\n".join(recorder.scripts) for name, recorder in recorders.items()}


@dataclass(frozen=True, slots=True)
class _Recorder:
    """The part of a Connection that fact gathering needs."""

    connection: Connection
    scripts: list[str] = field(default_factory=list)

    @property
    def name(self) -> str:
        return self.connection.name

    @property
    def scale(self) -> float:
        return self.connection.scale

    def run_script(self, script: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        self.scripts.append(script)
        return self.connection.run_script(script, timeout=timeout)
