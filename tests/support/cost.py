"""Measures of work and time that do not depend on the speed of the CPU."""

import gc
import sys
import threading
from contextlib import contextmanager


@contextmanager
def at_most_calls(limit):
    """Require that the block, and the threads that it starts, make at most `limit` function calls.

    Earlier tests leave threads, which cProfile counts too, and garbage with finalizers.
    """
    calls = 0

    def count(_frame, event, _argument):
        nonlocal calls
        calls += event in {"call", "c_call"}

    gc.disable()
    threading.setprofile(count)
    sys.setprofile(count)
    try:
        yield
    finally:
        sys.setprofile(None)
        threading.setprofile(None)
        gc.enable()
    assert calls <= limit, f"{calls:,} function calls"


class Clock:
    """A replacement for the module `time`, in which only `sleep` lets time pass."""

    now = 0.0

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds
