"""Probe the API as a client: many requests per second, each on a new connection and in its own thread."""

import http.client
import ssl
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path

INTERVAL = 0.05
"""Default interval between requests, in seconds."""
TIMEOUT = 2.0
"""Default request timeout in seconds; kubectl would wait longer."""


@dataclass(frozen=True, slots=True)
class Request:
    """A request's start and end (monotonic seconds), and its error, if any."""

    began: float
    ended: float
    error: str


@dataclass(slots=True)
class Probe:
    """A probe of one address, with its requests in the order they ended."""

    address: str
    port: int
    ca: str
    """The CA certificate that verifies the server (PEM)."""
    requests: list[Request] = field(default_factory=list)
    interval: float = INTERVAL
    timeout: float = TIMEOUT
    path: str = "/readyz"
    credentials: Path | None = None
    """A file with a client's certificate and key."""
    _contexts: dict[bytes | None, ssl.SSLContext] = field(default_factory=dict, init=False, repr=False)

    def failures(self) -> list[Request]:
        return [request for request in self.requests if request.error]

    def outage(self, since: float) -> float:
        """Seconds from `since` to the beginning of the last request that failed."""
        return max((request.began - since for request in self.failures() if request.began >= since), default=0.0)

    def silence(self) -> float:
        """The longest time without a response, in seconds."""
        ends = sorted(request.ended for request in self.requests if not request.error)
        return max(after - before for before, after in pairwise(ends))

    def slow(self, seconds: float, since: float) -> list[Request]:
        """Return the requests that started after `since` and took longer than `seconds`."""
        return [
            request for request in self.requests if request.began >= since and request.ended - request.began > seconds
        ]

    def summary(self, since: float) -> str:
        """Return a summary for failure messages."""
        failed = [f"{request.began - since:+.2f} s: {request.error}" for request in self.failures()]
        slowest = max(request.ended - request.began for request in self.requests)
        head = f"{len(self.requests)} requests, the slowest took {slowest:.2f} s; no answers for {self.silence():.2f} s"
        return "\n".join([f"{head}; {len(failed)} failed", *failed])

    def ask(self) -> None:
        """Send one request on a new connection."""
        began, error = time.monotonic(), ""
        connection = http.client.HTTPSConnection(self.address, self.port, timeout=self.timeout, context=self._context())
        try:
            connection.request("GET", self.path)
            answer = connection.getresponse()
            error = "" if answer.status == 200 else f"status {answer.status}"
        except (OSError, http.client.HTTPException) as failure:
            error = f"{type(failure).__name__}: {failure}"
        finally:
            connection.close()
        self.requests.append(Request(began, time.monotonic(), error))

    def _context(self) -> ssl.SSLContext:
        """Return the TLS context for the current content of `credentials`.

        It is cached, because one per request would take up to a tenth of a CPU from the command under test.
        """
        content = self.credentials and self.credentials.read_bytes()
        if content not in self._contexts:
            context = ssl.create_default_context(cadata=self.ca)
            if self.credentials is not None:
                context.load_cert_chain(self.credentials)
            self._contexts[content] = context
        return self._contexts[content]


@dataclass(slots=True)
class InTurn(Probe):
    """A probe that requests several hosts in turn."""

    hosts: tuple[str, ...] = ()
    number: int = 0

    def ask(self) -> None:
        self.number += 1
        host, began = self.hosts[self.number % len(self.hosts)], time.monotonic()
        try:
            error = self.ask_host(host)
        except (OSError, http.client.HTTPException) as failure:
            error = f"{type(failure).__name__}: {failure}"
        self.requests.append(Request(began, time.monotonic(), error and f"{host}: {error}"))

    def ask_host(self, host: str) -> str:
        """Send a request to a host and return the error, if any."""
        raise NotImplementedError


@contextmanager
def probing(probe: Probe) -> Iterator[Probe]:
    """Send requests continuously until the block exits."""
    stop = threading.Event()

    def ask_on() -> None:
        due = time.monotonic()
        with ThreadPoolExecutor(max_workers=int(2 * probe.timeout / probe.interval)) as pool:
            while not stop.is_set():
                pool.submit(probe.ask)
                due += probe.interval
                stop.wait(max(0.0, due - time.monotonic()))

    thread = threading.Thread(target=ask_on)
    thread.start()
    try:
        yield probe
    finally:
        stop.set()
        thread.join()
