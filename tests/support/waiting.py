"""Waiting in tests."""

import time
from collections.abc import Callable


def until(reached: Callable[[], bool], seconds: float = 60) -> None:
    """Wait for a condition, and fail after the timeout."""
    deadline = time.monotonic() + seconds
    while not reached():
        assert time.monotonic() < deadline, "not reached in time"
        time.sleep(0.02)
