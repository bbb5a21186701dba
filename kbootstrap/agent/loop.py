"""The event loop of a job: it runs health checks side by side, measures its own delay, and notifies systemd."""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from time import monotonic

from kbootstrap.agent.client import Client
from kbootstrap.agent.results import CheckOutcome, Result

_SAMPLES = 5
"""Wake-ups during a check's timeout. The loop measures by how much it oversleeps each."""
_TOLERATED_DELAY = 0.5
"""The share of a timeout that the agent may lose itself before the timeout no longer counts."""
_HEARTBEAT_SECONDS = 5.0


class Check:
    """A health check in progress; `result` is None until it has ended."""

    def __init__(self, client: Client, timeout: float) -> None:
        self.result: Result | None = None
        self.timeout, self.deadline = timeout, monotonic() + timeout
        self.waited = 0.0
        """The time for which the agent has waited on purpose. The rest of the elapsed time is its own delay."""
        self._client, self._steps = client, client.check()
        self.advance()

    def advance(self) -> None:
        """Continue the check until it must wait again."""
        try:
            self.descriptor, self.events = next(self._steps)
        except StopIteration as end:
            self.result = end.value

    def expire(self) -> None:
        """End the check, unless it has a result."""
        if self.result is None:
            self.result = self._client.abort()
            delay = monotonic() - self.deadline + self.timeout - self.waited
            if delay > _TOLERATED_DELAY * self.timeout:
                self.result = Result(CheckOutcome.LATE, "this host is too busy to check")


class Loop:
    """Advances all started checks whenever the job waits. For a daemon, waiting is also its sign of life."""

    def __init__(self, *, is_daemon: bool = False) -> None:
        self._pending: list[Check] = []
        self._systemd = os.environ.pop("NOTIFY_SOCKET", "") if is_daemon else ""
        self._heartbeat_at = 0.0

    def start(self, client: Client, timeout: float) -> Check:
        """Begin a check in the background."""
        self._pending.append(Check(client, timeout))
        return self._pending[-1]

    def check(self, clients: Mapping[str, Client], timeout: float) -> dict[str, Result]:
        """Check all servers at once, and return their results under the same keys."""
        checks = {key: self.start(client, timeout) for key, client in clients.items()}
        for check in checks.values():
            while check.result is None:
                self.step(check.deadline)
        return {key: check.result for key, check in checks.items() if check.result}

    def sleep(self, seconds: float) -> None:
        """Wait for a time."""
        end = monotonic() + seconds
        self.step(end)
        while monotonic() < end:
            self.step(end)

    def poll(self, condition: Callable[[], bool], timeout: float) -> bool:
        """Wait for a condition, which is tested less and less often. Return False on timeout."""
        end, pause = monotonic() + timeout, 0.02
        while not condition():
            if monotonic() > end:
                return False
            self.sleep(pause)
            pause = min(1.5 * pause, 0.25)
        return True

    def step(self, until: float) -> None:
        """Wait for the next event, at most until the monotonic time `until`."""
        began, poller = monotonic(), select.poll()
        self._notify(began)
        self._pending = [check for check in self._pending if check.result is None]
        for check in self._pending:
            poller.register(check.descriptor, check.events)
            until = min(until, check.deadline, began + check.timeout / _SAMPLES)
        seconds = max(0, min(until - began, _HEARTBEAT_SECONDS))
        ready = dict(poller.poll(1000 * seconds))
        now = monotonic()
        for check in self._pending:
            check.waited += min(seconds, now - began)
            if check.descriptor in ready:
                check.advance()
            elif now >= check.deadline:
                check.expire()

    def _notify(self, now: float) -> None:
        if not self._systemd or now < self._heartbeat_at:
            return
        address = f"\0{self._systemd[1:]}" if self._systemd[0] == "@" else self._systemd  # sd_notify(3)
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            channel.sendto(b"WATCHDOG=1" if self._heartbeat_at else b"READY=1", socket.MSG_DONTWAIT, address)
            self._heartbeat_at = now + _HEARTBEAT_SECONDS
