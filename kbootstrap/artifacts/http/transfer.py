"""Downloads one file over HTTP, hashing it as it arrives and resuming after a broken connection."""

import hashlib
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPResponse
from pathlib import Path
from typing import Self

from tenacity import RetryCallState, Retrying, retry_if_exception, stop_after_attempt, wait_exponential

from kbootstrap.artifacts.http.client import HttpClient
from kbootstrap.artifacts.http.failures import RequestError, Unavailable
from kbootstrap.artifacts.source import SourceSettings

_CHUNK = 1 << 20
"""Bytes per read: large enough that hashing and writing dominate the cost."""
_ATTEMPTS = 3
"""The limit on consecutive attempts without progress."""
_LONGEST_PAUSE = 30.0
MAX_TEXT_BYTES = 1 << 20
"""Maximum size of a digest file in bytes; the largest published one is a few kilobytes."""


@dataclass(frozen=True, slots=True)
class DownloadTimeouts:
    """Download timeouts in seconds: `stall` without receiving data, and `deadline` for a whole file.

    `pause` is the delay before the first retry; it doubles with each further retry.
    """

    stall: float
    deadline: float
    pause: float = 1.0

    @classmethod
    def of(cls, settings: SourceSettings) -> Self:
        """The timeouts that an inventory sets for downloads."""
        return cls(settings.stall_timeout, settings.download_deadline, settings.retry_pause)


@dataclass(slots=True)
class _Partial:
    """A partial download; `version` is the file's ETag or Last-Modified header."""

    target: Path
    done: int = 0
    version: str | None = None
    digest: hashlib._Hash = field(default_factory=hashlib.sha256)

    def range_headers(self) -> dict[str, str]:
        """The headers that request the rest of the file, or all of it if it has changed."""
        return {"Range": f"bytes={self.done}-", "If-Range": self.version} if self.done and self.version else {}

    def receive(self, response: HTTPResponse, end: float) -> Iterator[tuple[int, int | None]]:
        """Write the response body, yielding the bytes received so far and the total."""
        if response.status != HTTPStatus.PARTIAL_CONTENT:
            self.done, self.digest = 0, hashlib.sha256()
        self.version = response.headers.get("ETag") or response.headers.get("Last-Modified")
        length = response.headers.get("Content-Length", "")
        size = self.done + int(length) if length.isdigit() else None
        with self.target.open("r+b" if self.done else "wb") as file:
            file.seek(self.done)
            while chunk := response.read1(_CHUNK):
                file.write(chunk)
                self.digest.update(chunk)
                self.done += len(chunk)
                yield self.done, size
                if time.monotonic() > end:
                    raise RequestError("the download was too slow to finish within its timeout")
        if size is not None and self.done != size:
            raise RequestError(f"the download ended after {self.done} of {size} bytes", transient=True)


def retrying(pause: float) -> Retrying:
    """The retry policy for requests that fail transiently. `pause` is the delay before the first retry."""
    return Retrying(
        retry=retry_if_exception(lambda error: isinstance(error, RequestError) and error.transient),
        stop=stop_after_attempt(_ATTEMPTS),
        wait=wait_exponential(multiplier=pause, max=_LONGEST_PAUSE),
        reraise=True,
    )


def fetch(
    url: str, target: Path, web: HttpClient, timeouts: DownloadTimeouts, on_progress: Callable[[int, int | None], None]
) -> str:
    """Download `url` to `target` and return its SHA-256 in hex.

    `on_progress` gets the bytes received so far and the total. Raises Unavailable if the download fails (for transient
    errors, after three attempts without progress), and OSError if the file cannot be written.
    """
    partial, furthest, failed_attempts = _Partial(target), 0, 0
    end = time.monotonic() + timeouts.deadline

    def attempt() -> str:
        with web.request(url, timeouts.stall, partial.range_headers()) as response:
            for done, size in partial.receive(response, end):
                on_progress(done, size)
        on_progress(partial.done, partial.done)
        return partial.digest.hexdigest()

    def stuck(_state: RetryCallState) -> bool:
        nonlocal furthest, failed_attempts
        failed_attempts = 1 if partial.done > furthest else failed_attempts + 1
        furthest = max(furthest, partial.done)
        return failed_attempts >= _ATTEMPTS

    try:
        return retrying(timeouts.pause).copy(stop=stuck)(attempt)
    except RequestError as failure:
        raise Unavailable(f"cannot fetch {url}: {failure}", hint=failure.hint) from failure


def fetch_text(url: str, target: Path, web: HttpClient, timeouts: DownloadTimeouts) -> str:
    """Download `url` to `target` and return its text. Raises the same errors as `fetch`."""

    def bounded(done: int, _size: int | None) -> None:
        if done > MAX_TEXT_BYTES:
            raise RequestError("the response is too long for a digest file")

    fetch(url, target, web, timeouts, bounded)
    return target.read_text(encoding="utf-8-sig", errors="replace")
