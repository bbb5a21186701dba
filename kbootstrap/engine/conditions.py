"""Waiting for a condition that is read from several hosts."""

import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor

from kbootstrap.checks.check import ClusterCondition, ConditionFailure
from kbootstrap.facts.fact import read_facts
from kbootstrap.transport.connection import Connection

POLL_SECONDS = 0.5


def wait_for_condition(
    condition: ClusterCondition, connections: Mapping[str, Connection], seconds: float
) -> ConditionFailure | None:
    """Return None once the condition holds and is stable, or the first failure seen after `seconds`."""
    deadline = time.monotonic() + seconds
    names = [name for name in condition.facts if name in connections]
    held = False
    with ThreadPoolExecutor(max(1, len(names))) as pool:
        while True:
            facts = pool.map(lambda name: read_facts(connections[name], condition.facts[name]), names)
            failure = condition.evaluate(dict(zip(names, facts, strict=True)))
            if (failure is None and held) or (failure is not None and time.monotonic() >= deadline):
                return failure
            held = failure is None
            time.sleep(condition.stable_seconds if held else POLL_SECONDS)
