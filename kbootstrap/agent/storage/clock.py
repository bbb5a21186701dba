"""The time by which backups are dated and expire, so that one host's wrong clock neither misdates nor deletes any."""

from __future__ import annotations

import time
from collections.abc import Sequence

from kbootstrap.agent.batch import warn
from kbootstrap.agent.clocks import TOLERANCE_SECONDS, clock_offsets, outvoting
from kbootstrap.agent.tls import Tls

_REQUEST_SECONDS = 2
_CONFIRMED_SECONDS, _UNCONFIRMED_SECONDS = 3600, 300
"""How long a comparison is used, if most peers have responded and otherwise."""


class Clock:
    """This host's clock, compared with those of `peers`. Each is `HOST:PORT`."""

    def __init__(self, peers: Sequence[str]) -> None:
        self._peers = peers
        self._correction = self._lead = self._boot_time = 0.0
        self._expiry = float("-inf")

    def now(self) -> float:
        """Return the Unix time: this host's, unless two other hosts agree on another."""
        self._compare()
        return time.time() - self._correction

    def earliest(self) -> float:
        """Return the Unix time by which to delete. The peers can make it earlier than this host's, but never later."""
        self._compare()
        return time.time() - self._lead

    def _compare(self) -> None:
        """Query the peers, if that is due or this host's clock was set."""
        uptime = time.monotonic()
        boot_time = time.time() - uptime
        if not self._peers or (uptime < self._expiry and abs(boot_time - self._boot_time) < TOLERANCE_SECONDS):
            return
        # Not verified: a dedicated etcd host lacks the CA, and to a wrong clock no certificate is valid.
        offsets = clock_offsets(self._peers, Tls().context(), _REQUEST_SECONDS)
        differing = sorted(outvoting(offsets).values())
        agreed = [low for low, high in zip(differing, differing[1:]) if high - low <= TOLERANCE_SECONDS]
        if agreed and not self._correction:
            warn(f"this host's clock differs by {agreed[0]:+.0f} s from the other hosts', whose time is used instead")
        self._correction = agreed[0] if agreed else 0
        self._lead = max([0, *differing])
        self._boot_time = boot_time
        self._expiry = uptime + (_CONFIRMED_SECONDS if 2 * len(offsets) > len(self._peers) else _UNCONFIRMED_SECONDS)
