"""Waiting for what a cluster brings about by itself."""

import time
from collections.abc import Callable, Collection
from typing import Any, TypeVar

INTERVAL = 0.2
POLICIES_SECONDS = 20.0
"""From a pod's start until its NetworkPolicies hold, before the inventory's scale; it takes a second."""
ELECTION_SECONDS = 20.0
"""Until another controller-manager or scheduler leads, before the inventory's scale; it takes 16.4 s at most."""

Missing = TypeVar("Missing", bound=Collection[Any])


def still_missing(look: Callable[[], Missing], seconds: float, interval: float = INTERVAL) -> Missing:
    """What is missing, looked for again until nothing is, or the time is over."""
    deadline = time.monotonic() + seconds
    while (missing := look()) and time.monotonic() <= deadline:
        time.sleep(interval)
    return missing
