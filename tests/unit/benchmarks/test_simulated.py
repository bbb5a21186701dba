"""A simulated host that has done everything once has nothing left to do."""

from functools import partial

import pytest

from benchmarks.simulated.api import Api
from benchmarks.simulated.hosts import SimulatedConnection, run
from benchmarks.simulated.machine import Machine
from kbootstrap.facts.fact import read_facts
from tests.support.golden.contexts import TOPOLOGIES, steps

CLUSTER = TOPOLOGIES["vip"]


@pytest.mark.parametrize("name", ["cp1", "w1"])
def test_keeps_what_it_was_made(name: str) -> None:
    machine = Machine(CLUSTER, CLUSTER.host(name), Api(CLUSTER))
    host = SimulatedConnection(name, partial(run, machine))
    wanted = [step for _, some in steps(CLUSTER, name) for step in some]

    def due() -> list[str]:
        seen = read_facts(host, [fact for step in wanted for fact in step.needs()])  # type: ignore[arg-type]
        changes = [change for step in wanted if (change := step.diff(seen, frozenset())) is not None]
        for change in changes:
            host.run_script(change.script)
        return [change.title for change in changes]

    assert len(due()) > 50
    assert due() == []
