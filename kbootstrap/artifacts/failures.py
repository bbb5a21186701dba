"""Why a file did not come over the network: whether it may come the next time, and what to do if not."""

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

ELSEWHERE = "check the network and proxy settings, name a `mirror`, or use the source `build`"
_HINTS: Mapping[int, str] = {
    HTTPStatus.UNAUTHORIZED: "the login of a mirror belongs into ~/.netrc (mode 600), or into the mirror's address",
    HTTPStatus.PROXY_AUTHENTICATION_REQUIRED: "write the proxy's address as http://USER:PASSWORD@HOST:PORT",
}
_REFUSED = "have it allowed there; a server of your own network may belong into NO_PROXY instead"
_UNTRUSTED = "if a proxy or mirror has a CA of its own, install it on this machine, or name its file in SSL_CERT_FILE"
_RATE_LIMITED = "the limit is per hour and IP address: try again later, or set `artifacts.mirror`"
_PASSING = frozenset({HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS})
_SERVER_FAULT = 500
_TUNNEL = re.compile(r"Tunnel connection failed: (\d+) ?(.*)")


class Unavailable(ArtifactError):
    """A file is not to be had from where it was looked for; another source may have it."""


class Failure(Exception):
    """A request that came to nothing.

    `passing` if another attempt may do better; `answered` if the server itself said so, and is well; `missing` if
    the file definitely does not exist. `challenge` is the response's WWW-Authenticate header.
    """

    def __init__(
        self,
        message: str,
        *,
        passing: bool = False,
        answered: bool = False,
        missing: bool = False,
        challenge: str = "",
        hint: str = ELSEWHERE,
    ) -> None:
        super().__init__(message)
        self.passing = passing
        self.answered = answered
        self.missing = missing
        self.challenge = challenge
        self.hint = hint


@dataclass(frozen=True, slots=True)
class Asked:
    """The server that was asked last, and the proxy through which; both as HOST or HOST:PORT."""

    host: str
    proxy: str | None = None

    @property
    def next(self) -> str:
        """Who is at the other end of the connection."""
        return f"the proxy {self.proxy}" if self.proxy else self.host


def explained(error: Exception, asked: Asked, timeout: float) -> Failure:
    """What Python's HTTP client raised, in words. None of them holds a login."""
    if isinstance(error, urllib.error.HTTPError):
        return _answer(error, asked)
    reason = error.reason if isinstance(error, urllib.error.URLError) else error
    if refused := _TUNNEL.match(str(reason)):
        return _no_tunnel(int(refused[1]), refused[2], asked)
    return _broken(reason, asked, timeout)


def _broken(reason: BaseException | str, asked: Asked, timeout: float) -> Failure:
    """What happened before there was an answer, or within it."""
    match reason:
        case ssl.SSLCertVerificationError():
            return Failure(f"the certificate of {asked.host} is not trusted: {reason.verify_message}", hint=_UNTRUSTED)
        case FileNotFoundError():
            return Failure("there is no such file", missing=True)
        case TimeoutError():
            return Failure(f"nothing came from {asked.next} for {timeout:g} s", passing=True)
        case OSError(strerror=str(said)):
            return Failure(f"{asked.next}: {said}", passing=True)
    return Failure(f"{asked.next}: the connection broke: {reason}", passing=True)


def _answer(error: urllib.error.HTTPError, asked: Asked) -> Failure:
    """A server's answer; without TLS it may be that of a proxy."""
    if error.headers.get("X-RateLimit-Remaining") == "0":
        return Failure(f"the rate limit of {asked.host} is exceeded", answered=True, hint=_RATE_LIMITED)
    fault = error.code >= _SERVER_FAULT
    return Failure(
        f"{asked.host}{f' by way of {asked.next}' if asked.proxy else ''} answered {error.code} {error.reason}",
        passing=fault or error.code in _PASSING,
        answered=not fault and error.code != HTTPStatus.PROXY_AUTHENTICATION_REQUIRED,
        missing=error.code in (HTTPStatus.NOT_FOUND, HTTPStatus.GONE),
        challenge=error.headers.get("WWW-Authenticate", ""),
        hint=_HINTS.get(error.code, ELSEWHERE),
    )


def _no_tunnel(code: int, reason: str, asked: Asked) -> Failure:
    """A proxy that does not connect to a server."""
    message = f"{asked.next} does not connect to {asked.host}: {code} {reason}"
    return Failure(message, passing=code >= _SERVER_FAULT, hint=_HINTS.get(code, _REFUSED))


@contextmanager
def plain_errors(subject: str, root: Path) -> Iterator[None]:
    """Files that cannot be read or written become errors that a user understands."""
    try:
        yield
    except OSError as error:
        if error.errno == errno.ENOSPC:
            raise ArtifactError(
                f"{subject}: no space left in {root}",
                hint="make room there, or set XDG_CACHE_HOME to a folder on a larger disk",
            ) from error
        raise ArtifactError(f"{subject}: {error.filename or root}: {error.strerror or error}") from error
