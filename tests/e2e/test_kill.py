"""`up` converges when run again after `kill -9` at any moment.

A moment is a number of changes into the installation plus up to a second. There are ten, one in each tenth of the
changes, regardless of the machine's speed. They differ in every run except in CI, whose result must depend only on
the change under test; `E2E_SEED` repeats a run's moments.

Eight apply to the same cluster: each `up` continues from the killed one before it and, except for the last, is
killed in turn. Two apply to bare hosts with other topologies.
"""

import json
import os
import random
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network

import pytest

from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.topology import LOCAL, SINGLE, THREE, Topology, require

RUN = random.Random(os.environ.get("PYTEST_XDIST_TESTRUNUID"))
"""Identical in all processes of a pytest run, which must collect the same tests."""
SEED = int(os.environ.get("E2E_SEED") or (443796 if os.environ.get("CI") else RUN.randrange(10**6)))
MOMENTS = 10
SUBNET = IPv4Network("198.18.43.0/24")
NAME = f"{PREFIX}kill"


@dataclass(frozen=True, slots=True)
class Moment:
    """When to kill: after this fraction of all changes that bare hosts need, plus a delay in seconds."""

    part: float
    seconds: float

    def __str__(self) -> str:
        return f"{self.part:.0%} and {self.seconds:.1f} s, seed {SEED}"


def moments() -> tuple[list[Moment], Mapping[str, tuple[Topology, Moment]]]:
    """The moments for the repeatedly killed cluster, in order, and those for bare hosts."""
    chance = random.Random(SEED)
    parts = [(number + chance.random()) / MOMENTS for number in range(MOMENTS)]
    # The delay shrinks toward the end, where the rest of the run takes only seconds.
    every = [Moment(part, chance.random() * (1 - part)) for part in parts]
    apart = chance.sample(every, 2)
    return [moment for moment in every if moment not in apart], {
        f"{name}, {moment}": (topology, moment)
        for name, topology, moment in zip(("single", "local"), (SINGLE, LOCAL), apart, strict=True)
    }


AGAIN_AND_AGAIN, APART = moments()


@pytest.mark.parametrize("moments", [AGAIN_AND_AGAIN], ids=[f"seed {SEED}"])
def test_up_converges_after_being_killed_again_and_again(moments: Sequence[Moment], testbeds: TestbedFactory) -> None:
    testbed = testbeds(THREE.lab(NAME, SUBNET))
    total = due(testbed)
    for moment in moments:
        kill(testbed, total, moment)
    testbed.run("up").expect(0, "is ready")
    require(testbed, THREE)


@pytest.mark.parametrize(("topology", "moment"), APART.values(), ids=APART.keys())
def test_up_converges_after_a_kill(topology: Topology, moment: Moment, testbeds: TestbedFactory) -> None:
    testbed = testbeds(topology.lab(NAME, SUBNET), dict(topology.settings))
    kill(testbed, due(testbed), moment)
    testbed.run("up").expect(0, "is ready")
    require(testbed, topology)


def due(testbed: Testbed) -> int:
    """How many changes `up` would make now."""
    return sum(map(len, testbed.plan().values()))


def kill(testbed: Testbed, total: int, moment: Moment) -> None:
    """Kill `up` once this run and the previous ones have applied the moment's fraction of all changes."""
    before = total - due(testbed)
    made = 0
    with testbed.start("up", "--json") as process:
        assert process.stdout
        try:
            while before + made < moment.part * total and (line := process.stdout.readline()):
                event = json.loads(line)
                assert "event" in event, f"ended before it could be killed: {moment}: {line}"
                made += event["event"] == "ChangeMade"
            time.sleep(moment.seconds)
            assert process.poll() is None, f"ended before it could be killed: {moment}"
        finally:
            process.kill()
    testbed.note(f"killed after {before} and {made} of {total} changes")
