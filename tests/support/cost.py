"""Measures of work and time that do not depend on the speed of the CPU."""

import cProfile
from contextlib import contextmanager


@contextmanager
def at_most_calls(limit):
    """Require that the block makes at most `limit` function calls."""
    with cProfile.Profile() as profile:
        yield
    calls = sum(entry.callcount for entry in profile.getstats())
    assert calls <= limit, f"{calls:,} function calls"


class Clock:
    """A replacement for the module `time`, in which only `sleep` lets time pass."""

    now = 0.0

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds
