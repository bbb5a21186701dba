"""Classifies download failures: the cause, whether a retry may succeed, and a hint."""

import errno
import re
import ssl
import urllib.error
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from kbootstrap.errors import ArtifactError

DEFAULT_HINT = "check the network and proxy settings, or set `artifacts.mirror`"
_HINTS: Mapping[int, str] = {
    HTTPStatus.UNAUTHORIZED: "put the mirror's credentials in ~/.netrc (mode 600) or in the mirror's URL",
    HTTPStatus.PROXY_AUTHENTICATION_REQUIRED: "write the proxy's address as http://USER:PASSWORD@HOST:PORT",
}
_REFUSED = "allow the server in the proxy, or add it to NO_PROXY if it is in your own network"
_UNTRUSTED = "if a proxy or mirror uses a private CA, install it on this machine, or set SSL_CERT_FILE to its file"
_RATE_LIMITED = "the limit is per hour and IP address: try again later, or set `artifacts.mirror`"
_TRANSIENT = frozenset({HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS})
_SERVER_ERROR = 500
_TUNNEL = re.compile(r"Tunnel connection failed: (\d+) ?(.*)")


class Unavailable(ArtifactError):
    """A file is not available from one source; another source may have it."""


class RequestError(Exception):
    """A failed request.

    `transient` if a retry may succeed; `responded` if the server itself responded and is healthy; `missing` if
    the file definitely does not exist. `challenge` is the response's WWW-Authenticate header.
    """

    def __init__(
        self,
        message: str,
        *,
        transient: bool = False,
        responded: bool = False,
        missing: bool = False,
        challenge: str = "",
        hint: str = DEFAULT_HINT,
    ) -> None:
        super().__init__(message)
        self.transient = transient
        self.responded = responded
        self.missing = missing
        self.challenge = challenge
        self.hint = hint


@dataclass(frozen=True, slots=True)
class RequestTarget:
    """The server of the last request, and the proxy that it used; both as HOST or HOST:PORT."""

    host: str
    proxy: str | None = None

    @property
    def peer(self) -> str:
        """The peer of the connection: the proxy if there is one, else the server."""
        return f"the proxy {self.proxy}" if self.proxy else self.host


def to_failure(error: Exception, target: RequestTarget, timeout: float) -> RequestError:
    """Convert an exception from Python's HTTP client to a RequestError. The message never contains credentials."""
    if isinstance(error, urllib.error.HTTPError):
        return _http_failure(error, target)
    reason = error.reason if isinstance(error, urllib.error.URLError) else error
    if refused := _TUNNEL.match(str(reason)):
        return _tunnel_failure(int(refused[1]), refused[2], target)
    return _connection_failure(reason, target, timeout)


def _connection_failure(reason: BaseException | str, target: RequestTarget, timeout: float) -> RequestError:
    """Return the RequestError for a TLS, network or file error before or during the response."""
    match reason:
        case ssl.SSLCertVerificationError():
            return RequestError(
                f"the certificate of {target.host} is not trusted: {reason.verify_message}", hint=_UNTRUSTED
            )
        case ssl.SSLError(errno=ssl.SSL_ERROR_SSL):  # for example, the server speaks plain HTTP
            return RequestError(f"{target.peer}: {reason.strerror}", transient=True, responded=True)
        case FileNotFoundError():
            return RequestError("there is no such file", missing=True)
        case TimeoutError():
            return RequestError(f"no data from {target.peer} for {timeout:g} s", transient=True)
        case OSError(strerror=str(text)):
            return RequestError(f"{target.peer}: {text}", transient=True)
    return RequestError(f"{target.peer}: the connection broke: {reason}", transient=True)


def _http_failure(error: urllib.error.HTTPError, target: RequestTarget) -> RequestError:
    """Return the RequestError for an HTTP error status, which without TLS may come from a proxy."""
    if error.headers.get("X-RateLimit-Remaining") == "0":
        return RequestError(f"the rate limit of {target.host} is exceeded", responded=True, hint=_RATE_LIMITED)
    fault = error.code >= _SERVER_ERROR
    return RequestError(
        f"{target.host}{f' via {target.peer}' if target.proxy else ''} returned {error.code} {error.reason}",
        transient=fault or error.code in _TRANSIENT,
        responded=not fault and error.code != HTTPStatus.PROXY_AUTHENTICATION_REQUIRED,
        missing=error.code in (HTTPStatus.NOT_FOUND, HTTPStatus.GONE),
        challenge=error.headers.get("WWW-Authenticate", ""),
        hint=_HINTS.get(error.code, DEFAULT_HINT),
    )


def _tunnel_failure(code: int, reason: str, target: RequestTarget) -> RequestError:
    """Return the RequestError for a proxy that did not open a tunnel to the server."""
    message = f"{target.peer} did not connect to {target.host}: {code} {reason}"
    return RequestError(message, transient=code >= _SERVER_ERROR, hint=_HINTS.get(code, _REFUSED))


@contextmanager
def translate_os_errors(subject: str, root: Path) -> Iterator[None]:
    """Convert OSError to an ArtifactError that names `subject` and the file, or else the cache directory `root`."""
    try:
        yield
    except OSError as error:
        if error.errno == errno.ENOSPC:
            raise ArtifactError(
                f"{subject}: no space left in {root}",
                hint="free up space there, or set XDG_CACHE_HOME to a directory on a larger disk",
            ) from error
        raise ArtifactError(f"{subject}: cannot use {error.filename or root}: {error.strerror or error}") from error
