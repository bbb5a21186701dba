"""A connection to a server that carries one request at a time."""

import asyncio
import os
import socket
import ssl
from contextlib import suppress
from typing import cast

from kbootstrap.probes.http.response import BadResponse, Response, ResponseParser
from kbootstrap.probes.spec import Target

CLOSED = "closed by the server"


class ConnectionClosed(Exception):
    """The connection closed before the response was complete. `begun` is true if part of it had arrived."""

    def __init__(self, reason: str, *, begun: bool) -> None:
        super().__init__(reason)
        self.begun = begun


class HttpConnection(asyncio.Protocol):
    """An established HTTP/1.1 client connection that carries one request at a time."""

    def __init__(self) -> None:
        self._transport: asyncio.Transport | None = None
        self._reader = ResponseParser()
        self._waiting: asyncio.Future[Response] | None = None
        self.used = False
        """Whether a request was already sent on it, after which the server may close it at any time."""

    @property
    def is_open(self) -> bool:
        """Whether a request can be sent, as far as the client knows."""
        return self._transport is not None and not self._transport.is_closing()

    async def send(self, request: bytes) -> Response:
        """Send a request and return the response. Raises ConnectionClosed."""
        if self._transport is None or self._transport.is_closing():
            raise ConnectionClosed(CLOSED, begun=False)
        self.used = True
        self._waiting = asyncio.get_running_loop().create_future()
        self._transport.write(request)
        return await self._waiting

    def close(self) -> None:
        """Abort the connection."""
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        try:
            for response in self._reader.feed(data):
                self._deliver(response)
        except BadResponse as error:
            self._fail(ConnectionClosed(str(error), begun=True))
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        if (response := self._reader.end()) is not None:
            self._deliver(response)
        self._fail(ConnectionClosed(CLOSED if exc is None else describe_error(exc), begun=self._reader.begun))

    def _deliver(self, response: Response) -> None:
        if response.closes:
            self.close()
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(response)
        else:
            self.close()  # an unsolicited response

    def _fail(self, ended: ConnectionClosed) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_exception(ended)


async def connect_tcp(target: Target) -> socket.socket:
    """Open a TCP connection. Raises OSError."""
    sock = socket.socket(socket.AF_INET6 if ":" in target.host else socket.AF_INET, socket.SOCK_STREAM)
    sock.setblocking(False)
    try:
        await asyncio.get_running_loop().sock_connect(sock, (target.host, target.port))
    except BaseException:
        sock.close()
        raise
    return sock


async def open_connection(sock: socket.socket, tls: ssl.SSLContext | None, server_name: str) -> HttpConnection:
    """Wrap a TCP connection in a `HttpConnection`, with a full TLS handshake if `tls` is given. Raises OSError."""
    loop, name = asyncio.get_running_loop(), server_name if tls else None
    try:
        _, connection = await loop.create_connection(HttpConnection, sock=sock, ssl=tls, server_hostname=name)
    except BaseException:
        # asyncio's transport now owns the socket and closes it on EOF. If it were closed here, the next connection
        # could reuse its descriptor while asyncio still associates it with this one.
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)
        raise
    return connection


def describe_error(error: Exception) -> str:
    """Describe a network error in a short, stable phrase."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is rejected: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        return f"TLS failed: {(error.reason or str(error)).lower().replace('_', ' ')}"
    if isinstance(error, OSError) and error.errno:
        return os.strerror(error.errno).lower()
    # asyncio raises an error without errno or message when a connection closes during the handshake.
    return str(error) or (CLOSED if isinstance(error, ConnectionError) else type(error).__name__)
