"""A non-blocking client for health endpoints.

`http.client` would need a thread for each server, and cannot tell a slow server from a dead host on an open connection.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import socket
import ssl
import termios
from collections.abc import Callable, Generator
from select import POLLIN, POLLOUT
from typing import TypeVar

from kbootstrap.agent.results import CheckOutcome, Result
from kbootstrap.agent.tls import Tls

_T = TypeVar("_T")
Waits = Generator[tuple[int, int], None, _T]
"""A coroutine that yields each file descriptor that it waits for, with the events of poll(2)."""

CHECKS_PER_CONNECTION = 10
"""A handshake is most of a check's cost, but a fault may affect only new connections."""
_MAX_RESPONSE_BYTES = 65536
_NO_PATH = (errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ENETUNREACH, errno.ENETDOWN, errno.ETIMEDOUT)
_LENGTH = re.compile(rb"\r\n[Cc]ontent-[Ll]ength: (\d+)")
_CLOSED = "the connection was closed"
_OK = Result(CheckOutcome.OK)


class Client:
    """Checks one URL with an IPv4 address and a port. With `keep_alive`, the next check reuses an HTTP connection.

    The schemes are `http`, `https`, `unix` (HTTP on a socket's path), `tcp` (only connect) and `greeting` (the server
    sends "ok" unasked).
    """

    def __init__(self, url: str, tls: Tls, *, keep_alive: bool = True) -> None:
        self._scheme, _, self._location = url.partition("://")
        netloc, _, path = self._location.partition("/")
        self._host, _, self._port = netloc.partition(":")
        self._path, self._tls, self._keep_alive = f"/{path}", tls, keep_alive
        self._socket: socket.socket | None = None
        self._responses = 0
        self._stage = "connection"

    def check(self) -> Waits[Result]:
        """Make one check. The caller enforces the deadline, with `abort`."""
        if self._socket:
            try:
                return (yield from self._request(self._socket))
            except OSError:
                self.close()  # the server may have closed the idle connection
        try:
            context = self._tls.context() if self._scheme == "https" else None
        except OSError as error:
            return Result(CheckOutcome.UNKNOWN, f"cannot load the certificates: {error}")
        try:
            return (yield from self._connect_and_request(context))
        except OSError as error:
            self.close()
            is_eof = isinstance(error, (ssl.SSLEOFError, ssl.SSLZeroReturnError))
            return Result(_outcome_of(error), _CLOSED if is_eof else error.strerror or str(error))

    def abort(self) -> Result:
        """End a check that has timed out. A kernel acknowledges a request even if the server is frozen."""
        is_lost = self._stage == "connection"
        if self._socket and self._responses:
            is_lost = any(fcntl.ioctl(self._socket, termios.TIOCOUTQ, bytes(4)))  # unacknowledged bytes
        self.close()
        if is_lost:
            return Result(CheckOutcome.UNREACHED, "the connection timed out")
        return Result(CheckOutcome.SLOW, f"the {self._stage} timed out")

    def close(self) -> None:
        """Close the connection, so that the next check opens a new one."""
        if self._socket:
            self._socket.close()
        self._socket, self._responses = None, 0

    def _connect_and_request(self, context: ssl.SSLContext | None) -> Waits[Result]:
        self._stage, is_unix = "connection", self._scheme == "unix"
        self._socket = stream = socket.socket(socket.AF_UNIX if is_unix else socket.AF_INET)
        stream.setblocking(False)
        code = stream.connect_ex(self._location if is_unix else (self._host, int(self._port)))
        if code == errno.EINPROGRESS:
            yield stream.fileno(), POLLOUT
            code = stream.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))
        if context:
            self._stage = "TLS handshake"
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # A name in bytes needs no IDNA codec, which would be imported late.
            secure = context.wrap_socket(stream, server_hostname=self._host.encode(), do_handshake_on_connect=False)
            self._socket = stream = secure
            yield from _retry(stream, secure.do_handshake)
        if self._scheme not in ("tcp", "greeting"):
            return (yield from self._request(stream))
        if self._scheme == "greeting" and not (yield from self._receive(stream)).startswith(b"ok"):
            raise ConnectionError("unexpected response")
        self.close()
        return _OK

    def _request(self, stream: socket.socket) -> Waits[Result]:
        stream.sendall(f"GET {self._path} HTTP/1.1\r\nHost: kubernetes\r\n\r\n".encode())
        response = b""
        while not _is_complete(response):
            response += yield from self._receive(stream)
            if not b"HTTP/".startswith(response[:5]) or len(response) > _MAX_RESPONSE_BYTES:
                raise ConnectionError("unexpected response")
        self._responses += 1
        if not self._keep_alive or self._responses == CHECKS_PER_CONNECTION:
            self.close()
        status = response[9:12].decode(errors="replace")
        return _OK if status == "200" else Result(CheckOutcome.ERROR, f"{self._path} says {status}")

    def _receive(self, stream: socket.socket) -> Waits[bytes]:
        self._stage = "response"
        yield stream.fileno(), POLLIN
        data = yield from _retry(stream, lambda: stream.recv(16384))  # a whole TLS record, so that none stays buffered
        if not data:
            raise ConnectionError(_CLOSED)
        return data


def _retry(stream: socket.socket, operation: Callable[[], _T]) -> Waits[_T]:
    while True:
        try:
            return operation()
        except (ssl.SSLWantReadError, BlockingIOError):
            yield stream.fileno(), POLLIN
        except ssl.SSLWantWriteError:
            yield stream.fileno(), POLLOUT


def _is_complete(response: bytes) -> bool:
    """Whether an HTTP response has its whole body. One without a length is chunked."""
    head, separator, body = response.partition(b"\r\n\r\n")
    length = _LENGTH.search(head)
    return bool(separator) and (len(body) >= int(length[1]) if length else response.endswith(b"\r\n0\r\n\r\n"))


def _outcome_of(error: OSError) -> CheckOutcome:
    if isinstance(error, ssl.SSLCertVerificationError):
        return CheckOutcome.UNTRUSTED
    if isinstance(error, (ConnectionError, ssl.SSLError)) or error.errno == errno.ENOTCONN:
        return CheckOutcome.REFUSED
    return CheckOutcome.UNREACHED if error.errno in _NO_PATH else CheckOutcome.UNKNOWN
