"""The time by which backups are dated and expire, so that one host's wrong clock neither misdates nor deletes any."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import NamedTuple

from kbootstrap.agent.batch import warn
from kbootstrap.agent.clocks import TOLERANCE_SECONDS, clock_offsets, outvoting
from kbootstrap.agent.tls import Tls

_REQUEST_SECONDS = 2
_CONFIRMED_SECONDS, _UNCONFIRMED_SECONDS = 3600, 300
"""How long `refresh` keeps a comparison that the peers have confirmed, and any other."""


class Comparison(NamedTuple):
    """What the peers' clocks have shown, at an `uptime` and with the boot time that this host's clock then implied."""

    uptime: float = float("-inf")
    boot_time: float = float("-inf")
    correction: float = 0
    lead: float = 0
    """How far this host's clock is ahead of the earliest, if most differ from it."""
    is_confirmed: bool = False


class Clock:
    """This host's clock, compared with those of `peers` at first and whenever it is set. Each is `HOST:PORT`."""

    def __init__(self, peers: Sequence[str]) -> None:
        self._peers, self._last = peers, Comparison()

    def now(self) -> float:
        """Return the Unix time: this host's, unless two other hosts agree on another."""
        correction = self._comparison().correction
        return time.time() - correction

    def earliest(self) -> float:
        """Return the Unix time by which to delete. The peers can make it earlier than this host's, but never later."""
        lead = self._comparison().lead
        return time.time() - lead

    def is_confirmed(self) -> bool:
        """Whether at least two clocks agree on `now`."""
        return self._comparison().is_confirmed

    def refresh(self) -> None:
        """Compare the clocks again if that is due. Peers that are down make it take seconds."""
        if time.monotonic() - self._last.uptime > (_CONFIRMED_SECONDS if self.is_confirmed() else _UNCONFIRMED_SECONDS):
            self._compare(self._last.correction)

    def _comparison(self) -> Comparison:
        if abs(time.time() - time.monotonic() - self._last.boot_time) > TOLERANCE_SECONDS:
            self._compare(0)
        return self._last

    def _compare(self, correction: float) -> None:
        """Query the peers. An earlier `correction` counts as a vote, so that it outlasts a peer's reboot."""
        uptime, boot_time = time.monotonic(), time.time() - time.monotonic()
        # Not verified: a dedicated etcd host lacks the CA, and to a wrong clock no certificate is valid.
        offsets = clock_offsets(self._peers, Tls().context(), _REQUEST_SECONDS)
        differing = [*outvoting(offsets).values()]
        votes = sorted([*differing, correction] if differing and correction else differing)
        agreed = [low for low, high in zip(votes, votes[1:]) if high - low <= TOLERANCE_SECONDS]
        if differing and not correction:
            effect = "their time is used instead" if agreed else "backups expire by the earlier one"
            warn(f"this host's clock differs by {(agreed or differing)[0]:+.0f} s from the other hosts'; {effect}")
        if offsets:
            lead, is_confirmed = max([0, *differing]), bool(agreed) or not differing
            self._last = Comparison(uptime, boot_time, agreed[0] if agreed else 0, lead, is_confirmed)
        else:
            self._last = Comparison(uptime, boot_time, correction, max(0, correction))
