"""The clocks of other hosts, read from the `Date` of their HTTPS responses."""

from __future__ import annotations

import ssl
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime

from kbootstrap.agent.api import request
from kbootstrap.agent.system import Failure

TOLERANCE_SECONDS = 300
"""Clocks that differ by no more than this agree."""


def clock_offsets(servers: Iterable[str], context: ssl.SSLContext, timeout: float) -> dict[str, float]:
    """Return the seconds by which this host's clock is ahead of each `HOST:PORT` that responds."""
    offsets = {}
    for server in servers:
        with suppress(Failure, TypeError, ValueError):  # also a refusal has a date
            response, _ = request(server, "/healthz", context, timeout)
            offsets[server] = time.time() - parsedate_to_datetime(response.headers["Date"]).timestamp()
    return offsets


def outvoting(offsets: Mapping[str, float]) -> dict[str, float]:
    """Return the offsets of the clocks that disagree with this host's, if they are the majority; otherwise none."""
    differing = {server: offset for server, offset in offsets.items() if abs(offset) > TOLERANCE_SECONDS}
    return differing if 2 * len(differing) > len(offsets) else {}
