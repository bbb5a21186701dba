"""Send one request and classify its outcome, on a new connection or on a keep-alive connection.

docs/explanation/probes.md defines what counts as a failure.
"""

import asyncio
import json
import socket
import ssl
import time
from dataclasses import dataclass
from http import HTTPStatus

from kbootstrap.kube.tls import Credentials, tls_context
from kbootstrap.probes.http.connection import (
    ConnectionClosed,
    HttpConnection,
    connect_tcp,
    describe_error,
    open_connection,
)
from kbootstrap.probes.http.response import Response
from kbootstrap.probes.spec import Probe, Target
from kbootstrap.urls import url_host

MESSAGE_LENGTH = 160
"""The maximum length of a recorded error message."""

NO_BACKEND = (HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT)
"""The statuses that a proxy returns when no backend accepts its connection or responds."""

MAX_IDLE = 8
"""The maximum idle connections per pool. With a probe's eight pools, enough for one second at full rate."""

MAX_HANDSHAKES = 4
"""The maximum concurrent handshakes per pool. When a server stalls, every connection is reopened: 400 handshakes a
second, more than two CPUs can handle, so that none completes in time (measured: 27 s without a successful response
after a fault of 2 s)."""

STUCK_SECONDS = 1.0
EXTRA_HANDSHAKE_SECONDS = 0.25
"""Once all slots have been taken for STUCK_SECONDS, one more may begin at this interval. Those with a frozen server
last until their timeout, and would hide that another server has taken over its address."""

SPARE_SECONDS = 2.0
"""The idle time after which a spare connection is closed, because each one that dies silently costs a request."""


NO_HANDSHAKE = "connected, no TLS handshake"


@dataclass(frozen=True, slots=True)
class RequestOutcome:
    """The outcome of a request. `error` is empty if it succeeded.

    `retry_reason` says why it was retried, if it was. `maybe_executed` is true if it failed but may have been executed.
    """

    error: str = ""
    retry_reason: str = ""
    maybe_executed: bool = False
    body: bytes = b""


@dataclass(frozen=True, slots=True)
class Destination:
    """The settings for reaching a server. With `strict`, every status other than 2xx is a failure."""

    target: Target
    tls: ssl.SSLContext | None = None
    server_name: str = ""
    strict: bool = True

    def request(self, path: str, body: bytes = b"", *, keep: bool = False) -> bytes:
        """Build a GET request, or a POST if there is a body."""
        lines = [
            f"{'POST' if body else 'GET'} {path} HTTP/1.1",
            f"Host: {self.server_name or url_host(self.target.host)}",
            "User-Agent: kbootstrap-probe",
            "Accept: application/json, */*",
            f"Connection: {'keep-alive' if keep else 'close'}",
            *((f"Content-Length: {len(body)}", "Content-Type: application/json") if body else ()),
        ]
        return "\r\n".join((*lines, "", "")).encode() + body


def probe_context(credentials: Credentials) -> ssl.SSLContext:
    """Build a probe's TLS context. With a client certificate of the cluster, it exchanges keys on P-256.

    Every TLS 1.3 server has that curve (RFC 8446, 9.1). OpenSSL may prefer P-384, which doubles a handshake's CPU time.
    """
    tls = tls_context(credentials)
    if credentials.certificate:
        tls.set_ecdh_curve("prime256v1")
    return tls


def destination_for(probe: Probe, target: Target, tls: ssl.SSLContext, server_name: str) -> Destination:
    """Return the connection settings for a probe, using the run's TLS settings unless it has its own."""
    own = probe.credentials
    if not probe.secure:
        return Destination(target, server_name=own.server_name if own else "", strict=probe.strict)
    if own is not None:
        tls, server_name = probe_context(own), own.server_name
    return Destination(target, tls, server_name, probe.strict)


class RequestFailed(Exception):
    """A request failed. `retryable` is true if any client would retry it on a reused connection."""

    def __init__(self, reason: str, *, maybe_executed: bool = False, retryable: bool = False, status: int = 0) -> None:
        super().__init__(reason)
        self.maybe_executed = maybe_executed
        self.retryable = retryable
        self.status = status


async def send_once(way: Destination, request: bytes, deadline: float) -> RequestOutcome:
    """Send a request on a new connection and close it. `deadline` is on the event loop's clock."""
    try:
        connection = await _handshake(way, await _connect_tcp(way, deadline), deadline)
        try:
            return RequestOutcome(body=(await _send_request(connection, request, deadline, strict=way.strict)).body)
        finally:
            connection.close()
    except RequestFailed as failure:
        return RequestOutcome(str(failure), maybe_executed=failure.maybe_executed)


class ConnectionPool:
    """A keep-alive connection, with a small pool of spares.

    While the connection is busy, the next request uses another, so that a late response blocks no other request. Spares
    stay open for a while. Otherwise they would be reopened for each request while the cluster is slow, and the
    handshakes (four times the cost of the requests) would keep it slow. A request that waits for its handshake uses
    any connection that has become idle meanwhile.
    """

    def __init__(self, way: Destination) -> None:
        self._way = way
        self._idle: list[tuple[float, HttpConnection]] = []
        """Idle connections with the time since which they are idle, most recently used last."""
        self._handshakes = asyncio.Semaphore(MAX_HANDSHAKES)
        self._next_extra = 0.0
        """When a handshake may begin although all slots are taken."""

    async def send(self, request: bytes, deadline: float) -> RequestOutcome:
        """Send a request on an idle connection, or on a new one if there is none or the server closes it."""
        retried, maybe_executed = "", False
        try:
            connection = self._take_idle() or await self._new(deadline)
            if connection.used:
                try:
                    return RequestOutcome(body=(await self._send_on(connection, request, deadline)).body)
                except RequestFailed as failure:
                    if not failure.retryable:
                        raise
                    retried, maybe_executed = str(failure), failure.maybe_executed
                connection = await self._new(deadline, reuse=False)
            return RequestOutcome(retry_reason=retried, body=(await self._send_on(connection, request, deadline)).body)
        except RequestFailed as failure:
            if retried and failure.status == HTTPStatus.CONFLICT:
                return RequestOutcome(retry_reason=retried)  # the first attempt was executed after all
            return RequestOutcome(str(failure), retried, maybe_executed or failure.maybe_executed)

    def close(self) -> None:
        """Close all idle connections."""
        for _, connection in self._idle:
            connection.close()

    async def _new(self, deadline: float, *, reuse: bool = True) -> HttpConnection:
        """Open a connection; with `reuse`, prefer one that became idle during the wait. Raises RequestFailed."""
        sock = await _connect_tcp(self._way, deadline)
        if not self._handshakes.locked():
            self._next_extra = time.monotonic() + STUCK_SECONDS
        elif time.monotonic() >= self._next_extra:
            self._next_extra = time.monotonic() + EXTRA_HANDSHAKE_SECONDS
            return await _handshake(self._way, sock, deadline)
        try:
            async with asyncio.timeout_at(deadline):
                await self._handshakes.acquire()
        except TimeoutError:
            sock.close()
            raise RequestFailed(_with_target_name(self._way, NO_HANDSHAKE)) from None
        except BaseException:
            sock.close()
            raise
        try:
            if reuse and (connection := self._take_idle()) is not None:
                sock.close()
                return connection
            return await _handshake(self._way, sock, deadline)
        finally:
            self._handshakes.release()

    def _take_idle(self) -> HttpConnection | None:
        """Take the most recently used open connection, if any."""
        still_open = [(since, connection) for since, connection in self._idle if connection.is_open]
        cutoff = time.monotonic() - SPARE_SECONDS
        for since, connection in still_open[:-1]:
            if since < cutoff:
                connection.close()
        self._idle = [entry for entry in still_open if entry[1].is_open]
        return self._idle.pop()[1] if self._idle else None

    async def _send_on(self, connection: HttpConnection, request: bytes, deadline: float) -> Response:
        """Send a request on `connection`, then put the connection back into the pool unless the pool is full."""
        try:
            return await _send_request(connection, request, deadline, strict=self._way.strict)
        finally:
            if connection.is_open and len(self._idle) < MAX_IDLE:
                self._idle.append((time.monotonic(), connection))
            else:
                connection.close()


async def _connect_tcp(way: Destination, deadline: float) -> socket.socket:
    try:
        async with asyncio.timeout_at(deadline):
            return await connect_tcp(way.target)
    except TimeoutError:
        raise RequestFailed(_with_target_name(way, "no connection")) from None
    except OSError as error:
        raise RequestFailed(_with_target_name(way, describe_error(error))) from error


async def _handshake(way: Destination, sock: socket.socket, deadline: float) -> HttpConnection:
    try:
        async with asyncio.timeout_at(deadline):
            return await open_connection(sock, way.tls, way.server_name)
    except TimeoutError:
        raise RequestFailed(_with_target_name(way, NO_HANDSHAKE)) from None
    except OSError as error:
        raise RequestFailed(
            _with_target_name(way, f"connected, then in the TLS handshake: {describe_error(error)}")
        ) from error


async def _send_request(connection: HttpConnection, request: bytes, deadline: float, *, strict: bool) -> Response:
    try:
        async with asyncio.timeout_at(deadline):
            response = await connection.send(request)
    except TimeoutError:
        connection.close()  # signals to the server that the client has given up
        raise RequestFailed("no response", maybe_executed=True) from None
    except ConnectionClosed as ended:
        reason = f"{ended}, {'in the middle of' if ended.begun else 'without'} a response"
        raise RequestFailed(reason, maybe_executed=True, retryable=not ended.begun) from ended
    good = (
        HTTPStatus.OK <= response.status < HTTPStatus.MULTIPLE_CHOICES if strict else response.status not in NO_BACKEND
    )
    if good:
        return response
    raise RequestFailed(
        f"status {response.status}{_message(response)}",
        maybe_executed=response.status >= HTTPStatus.INTERNAL_SERVER_ERROR,
        retryable=response.status == HTTPStatus.TOO_MANY_REQUESTS
        and "retry-after" in response.headers
        and response.closes,
        status=response.status,
    )


def _message(response: Response) -> str:
    """Extract the message from an API Status object or a plain-text body."""
    try:
        text = str(json.loads(response.body)["message"])
    except ValueError, KeyError, TypeError:
        text = response.body.decode(errors="replace")
    text = " ".join(text.split())[:MESSAGE_LENGTH]
    return f": {text}" if text else ""


def _with_target_name(way: Destination, reason: str) -> str:
    return f"{way.target.name}: {reason}" if way.target.name else reason
