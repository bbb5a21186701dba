"""The prober, which sends each probe's requests on a fixed schedule and records their outcomes."""

import asyncio
import itertools
import random
import ssl
import time
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TextIO

from kbootstrap.probes.http.exchange import ConnectionPool, Destination, RequestOutcome, destination_for, send_once
from kbootstrap.probes.http.watch import Watcher
from kbootstrap.probes.replicas import ready_replicas
from kbootstrap.probes.samples import CUT, LIMIT, REPLICAS, SEEN, event_line, sample_line
from kbootstrap.probes.spec import Probe, ReplicaCount, Spec, Watch, object_name
from kbootstrap.probes.throttle import (
    BUSY_SECONDS,
    IDLE_RATE,
    OVERDUE_SECONDS,
    SATURATED_SECONDS,
    SCATTER,
    Throttle,
    next_slot,
)

FLUSH_SECONDS = 0.5
"""The maximum delay before a sample appears in the file, for concurrent readers."""

STALL_SECONDS = 1.0
"""After a longer stall, the prober counts the missed requests instead of sending them in a burst."""

LAST_EVENTS_SECONDS = 2.0
"""The time allowed for the watch to report the last writes."""
LAST_EVENTS_PAUSE = 0.05

Action = Callable[[int], Coroutine[Any, Any, None]]
"""A function that performs the scheduled action with the given serial number."""

Sender = Callable[[int, float], Awaitable[RequestOutcome]]
"""A function that sends request number n of a probe with a deadline, and returns its outcome."""


@dataclass(slots=True)
class Prober:
    """The sender of all probes' requests. `late` is its longest delay, in seconds; `unsent` counts skipped requests."""

    spec: Spec
    tls: ssl.SSLContext
    file: TextIO
    late: float = 0.0
    unsent: int = 0
    throttle: Throttle = field(init=False)
    _recorded_limit: float = 0.0
    _stop: asyncio.Event = field(default_factory=asyncio.Event)
    _in_flight: set[asyncio.Task[None]] = field(default_factory=set)
    _pools: list[ConnectionPool] = field(default_factory=list)
    _written: set[str] = field(default_factory=set)
    """The names of the acknowledged objects that the watch must report."""
    _watched: set[str] = field(default_factory=set)
    _error: BaseException | None = None

    def __post_init__(self) -> None:
        self.throttle = Throttle(self.spec.limit)

    def stop(self) -> None:
        """Stop sending requests. Those in flight are awaited."""
        self._stop.set()

    async def run(self) -> None:
        """Run until `stop` is called. Raises any unexpected error from a request."""
        start = time.monotonic()
        loops = [self._run_probe(start, number, probe) for number, probe in enumerate(self.spec.probes)]
        if (census := self.spec.replicas) is not None:
            loops.append(self._schedule(start, partial(self._census_interval, census), self._census_action(census)))
        tasks = [asyncio.create_task(loop) for loop in (*loops, self._flush())]
        watching = asyncio.create_task(self._run_watch(self.spec.watch)) if self.spec.watch else None
        await self._stop.wait()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, *self._in_flight, return_exceptions=True)
        if watching is not None:
            await self._stop_watch(watching)
        for kept in self._pools:
            kept.close()
        self.file.flush()
        if self._error is not None:
            raise self._error

    async def _run_probe(self, start: float, number: int, probe: Probe) -> None:
        """Send a probe's requests: new-connection ones at random early in each interval, keep-alive ones later."""
        interval, act = partial(self._interval, probe), self._probe_action(number, probe)
        if probe.connections:
            await self._schedule(start, interval, act, phase=SCATTER + (1 - SCATTER) * number / len(self.spec.probes))
        else:
            await self._schedule(start, interval, act, scatter=SCATTER)

    def _interval(self, probe: Probe, serial: int) -> float:
        """Return the seconds until a probe's next request, and record any change of the rate limit for the report."""
        now = time.monotonic()
        if (limit := self.throttle.rate(now)) != self._recorded_limit:
            self._recorded_limit = limit
            self._record(LIMIT, now, limit)
        return probe.interval(serial, self.throttle.rate(now, expensive=probe.secure))

    def _census_interval(self, census: ReplicaCount, _serial: int) -> float:
        return census.interval * (2 if self.throttle.rate(time.monotonic()) <= IDLE_RATE else 1)

    async def _schedule(
        self, start: float, interval: Callable[[int], float], act: Action, phase: float = 0.0, scatter: float = 0.0
    ) -> None:
        due = start + phase * interval(0)
        for serial in itertools.count():
            delay = random.uniform(0, scatter * interval(serial))  # noqa: S311 - not a secret
            await asyncio.sleep(due + delay - time.monotonic())
            late = time.monotonic() - due - delay
            self.late = max(self.late, late)
            if late > STALL_SECONDS:
                missed = int(late / interval(serial))
                self.unsent += missed
                due += missed * interval(serial)
            task = asyncio.create_task(act(serial))
            self._in_flight.add(task)
            task.add_done_callback(self._on_request_done)
            due = start + next_slot(due - start, interval(serial), phase)

    def _on_request_done(self, task: asyncio.Task[None]) -> None:
        """End the run if a request raised an error, so that no request is lost silently."""
        self._in_flight.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._error = error
            self.stop()

    def _probe_action(self, number: int, probe: Probe) -> Action:
        ask = self._request_sender(probe)
        is_watched = self.spec.watch is not None and self.spec.watch.path == probe.path

        async def act(serial: int) -> None:
            began = time.monotonic()
            overdue = asyncio.get_running_loop().call_later(OVERDUE_SECONDS, self._back_off)
            outcome = await ask(serial, began + self.spec.timeout)
            overdue.cancel()
            seconds = time.monotonic() - began
            if seconds > BUSY_SECONDS:
                self._back_off()
            if seconds > SATURATED_SECONDS and not outcome.error and not self.spec.keep_resolution:
                self.throttle.relieve(time.monotonic())
            if is_watched and not outcome.error:
                self._written.add(object_name(probe.name, serial))
            self.file.write(sample_line(number, serial, began, seconds, outcome))

        return act

    def _record(self, kind: str, at: float, value: str | float) -> None:
        self.file.write(event_line(kind, at, value))

    def _back_off(self) -> None:
        self.throttle.back_off(time.monotonic())

    def _request_sender(self, probe: Probe) -> Sender:
        ways = [destination_for(probe, target, self.tls, self.spec.credentials.server_name) for target in probe.targets]
        kept = [self._new_pool(way) for _ in range(probe.connections) for way in ways]

        def ask(serial: int, deadline: float) -> Awaitable[RequestOutcome]:
            way = ways[serial % len(ways)]
            request = way.request(probe.path, probe.content(serial), keep=bool(kept))
            return kept[serial % len(kept)].send(request, deadline) if kept else send_once(way, request, deadline)

        return ask

    def _census_action(self, census: ReplicaCount) -> Action:
        """Return the action that records the number of ready application replicas, or nothing if its request fails."""
        way = Destination(census.target, self.tls, self.spec.credentials.server_name)
        kept = self._new_pool(way)
        request = way.request(census.path, keep=True)

        async def act(_serial: int) -> None:
            began = time.monotonic()
            outcome = await kept.send(request, began + self.spec.timeout)
            if not outcome.error:
                self._record(REPLICAS, began, ready_replicas(outcome.body))

        return act

    async def _run_watch(self, watch: Watch) -> None:
        way = Destination(watch.target, self.tls, self.spec.credentials.server_name)
        await Watcher(way, watch.path, watch.timeout, self._on_object, partial(self._record, CUT)).run()

    def _on_object(self, at: float, name: str) -> None:
        self._watched.add(name)
        self._record(SEEN, at, name)

    async def _stop_watch(self, watching: asyncio.Task[None]) -> None:
        """Stop the watch after waiting briefly for the events of the last writes."""
        deadline = time.monotonic() + LAST_EVENTS_SECONDS
        while not (self._written <= self._watched or watching.done()) and time.monotonic() < deadline:
            await asyncio.wait([watching], timeout=LAST_EVENTS_PAUSE)
        if watching.done() and not watching.cancelled() and (error := watching.exception()) is not None:
            self._error = self._error or error
        watching.cancel()

    def _new_pool(self, way: Destination) -> ConnectionPool:
        self._pools.append(ConnectionPool(way))
        return self._pools[-1]

    async def _flush(self) -> None:
        while True:
            await asyncio.sleep(FLUSH_SECONDS)
            self.file.flush()
