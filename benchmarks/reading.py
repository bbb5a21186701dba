"""Record the scripts and outputs of fact gathering, so that other tools can send them and planning can replay them."""

from collections.abc import Callable, Iterator, Mapping, Sequence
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


@dataclass(frozen=True, slots=True)
class Exchange:
    """A script that was sent to a host, and its output."""

    script: str
    result: Result


Exchanges = Mapping[str, Sequence[Exchange]]
"""The exchanges with each host, in order."""


def plan_ctx(cluster: Cluster, connections: Mapping[str, Connection], playbook: Playbook | None = None) -> PlanContext:
    """Plan `up` or another playbook, without the checks that only decide whether a run may start."""
    wanted = {name: preflight_facts(cluster, cluster.host(name)) for name in connections}
    gathered = gather_initial_facts(cluster, connections, wanted)
    return build_plan(Scope(cluster, connections, facts_of(gathered), playbook or builtin_playbook("up"), ignore))


def as_up(cluster: Cluster, connections: Mapping[str, Connection]) -> PlanContext:
    """Plan `up`, gathering all the facts that a real run does."""
    run = Run(cluster, connections, Request(Kind.UP), new_owner(Kind.UP), ignore, Mode.PLAN)
    return check_and_plan(run, PlaybookRequest(builtin_playbook("up")))


def record(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    plan: Callable[[Cluster, Mapping[str, Connection]], PlanContext],
) -> Exchanges:
    """Record the exchanges with each host while planning."""
    recorders = {name: _Recorder(connection) for name, connection in connections.items()}
    plan(cluster, {name: cast(Connection, recorder) for name, recorder in recorders.items()})
    return {name: recorder.exchanges for name, recorder in recorders.items()}


def scripts(exchanges: Exchanges) -> dict[str, str]:
    """Join the scripts that each host received into one."""
    return {host: "\n".join(exchange.script for exchange in output) for host, output in exchanges.items()}


def replay(cluster: Cluster, exchanges: Exchanges) -> PlanContext:
    """Plan from recorded outputs, without contacting a host."""
    return plan_ctx(cluster, {name: cast(Connection, _Echo(name, iter(output))) for name, output in exchanges.items()})


@dataclass(frozen=True, slots=True)
class _Recorder:
    """The part of a Connection that fact gathering needs, recording each exchange."""

    connection: Connection
    exchanges: list[Exchange] = field(default_factory=list)

    @property
    def name(self) -> str:
        return self.connection.name

    @property
    def scale(self) -> float:
        return self.connection.scale

    def run_script(
        self, script: str, *, timeout: float = COMMAND_TIMEOUT, on_line: Callable[[str], None] | None = None
    ) -> Result:
        result = self.connection.run_script(script, timeout=timeout, on_line=on_line).require()
        self.exchanges.append(Exchange(script, result))
        return result


@dataclass(frozen=True, slots=True)
class _Echo:
    """A connection that returns the recorded outputs in order."""

    name: str
    exchanges: Iterator[Exchange]
    scale: float = 1.0

    def run_script(
        self, script: str, *, timeout: float = COMMAND_TIMEOUT, on_line: Callable[[str], None] | None = None
    ) -> Result:
        was = next(self.exchanges)
        answer = was.result.stdout.replace(_boundary(was.script), _boundary(script))
        return Result(self.name, "", 0, answer, b"", seconds=0)


def _boundary(script: str) -> bytes:
    """The random separator between a batch's outputs: the last word of its script, ignoring closing braces."""
    return script.rstrip("}\n").rsplit(maxsplit=1)[-1].encode()
