"""Wait for a state of a lab, with a deadline."""

import time
from collections.abc import Callable

from tests.support.e2e.damage import problems
from tests.support.e2e.testbed import SLOWDOWN, Testbed


def wait_until(reached: Callable[[], bool], *, seconds: float, what: str) -> float:
    """Wait for a condition and return the elapsed time; fail the test after `seconds`.

    Polling takes at most half of the time, because the hosts share this machine's CPUs.
    """
    began = polled = time.monotonic()
    while not reached():
        now = time.monotonic()
        assert now - began < seconds * SLOWDOWN, f"not within {seconds} s: {what}"
        time.sleep(max(0.2, now - polled))
        polled = time.monotonic()
    return time.monotonic() - began


def wait_for_status(
    testbed: Testbed, expected: Callable[[list[dict[str, str]]], bool], *, what: str, seconds: float = 120
) -> list[dict[str, str]]:
    """Return the problems of `status` once they are as expected; fail the test with the last ones after `seconds`."""
    reports = []

    def reached() -> bool:
        reports.append(problems(testbed))
        return expected(reports[-1])

    try:
        wait_until(reached, seconds=seconds, what=what)
    except AssertionError as error:
        error.add_note(str(reports[-1:]))
        raise
    return reports[-1]


def wait_until_healthy(testbed: Testbed, *, seconds: float = 120) -> None:
    wait_for_status(testbed, lambda found: not found, what="the cluster is healthy", seconds=seconds)
