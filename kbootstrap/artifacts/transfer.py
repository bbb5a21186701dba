"""Fetches one file over HTTP, hashed as it comes in; a broken connection is taken up again where it broke."""

import hashlib
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPResponse
from pathlib import Path
from typing import Self

from tenacity import RetryCallState, Retrying, retry_if_exception, wait_exponential

from kbootstrap.artifacts.failures import Failure, Unavailable
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.web import Web

_CHUNK = 1 << 20
"""Bytes per read: large enough that hashing and writing are what costs."""
_ATTEMPTS = 3
"""That bring nothing new, one after the other."""
_LONGEST_PAUSE = 30.0
LARGEST_TEXT = 1 << 20
"""Bytes of a digest file; the longest published one has a few kilobytes."""


@dataclass(frozen=True, slots=True)
class Patience:
    """Seconds: without a byte, for a whole file, and before the second attempt (twice that before the third)."""

    stall: float
    deadline: float
    pause: float = 1.0

    @classmethod
    def of(cls, settings: SourceSettings) -> Self:
        """The timeouts that an inventory sets for downloads."""
        return cls(settings.stall_timeout, settings.download_deadline, settings.retry_pause)


@dataclass(slots=True)
class _Partial:
    """What has come of a file; `version` is what the server calls this state of it."""

    target: Path
    done: int = 0
    version: str | None = None
    digest: "hashlib._Hash" = field(default_factory=hashlib.sha256)

    def asked(self) -> dict[str, str]:
        """The headers that ask for the rest, or for everything if the file is another one by now."""
        return {"Range": f"bytes={self.done}-", "If-Range": self.version} if self.done and self.version else {}

    def take(self, answer: HTTPResponse, end: float) -> Iterator[tuple[int, int | None]]:
        """Writes what comes; yields the bytes so far and in all."""
        if answer.status != HTTPStatus.PARTIAL_CONTENT:
            self.done, self.digest = 0, hashlib.sha256()
        self.version = answer.headers.get("ETag") or answer.headers.get("Last-Modified")
        length = answer.headers.get("Content-Length", "")
        size = self.done + int(length) if length.isdigit() else None
        with self.target.open("r+b" if self.done else "wb") as file:
            file.seek(self.done)
            while chunk := answer.read1(_CHUNK):
                file.write(chunk)
                self.digest.update(chunk)
                self.done += len(chunk)
                yield self.done, size
                if time.monotonic() > end:
                    raise Failure("it came too slowly")
        if size is not None and self.done != size:
            raise Failure(f"it ended after {self.done} of {size} bytes", passing=True)


def fetch(url: str, target: Path, web: Web, patience: Patience, watch: Callable[[int, int | None], None]) -> str:
    """Writes what is at `url` to `target` and answers its SHA-256 in hex.

    `watch` hears the bytes so far and in all. Raises Unavailable if the server does not give it, after three attempts
    without progress where another one makes sense, and OSError if it cannot be written.
    """
    came, furthest, barren = _Partial(target), 0, 0
    end = time.monotonic() + patience.deadline

    def once() -> str:
        with web.asking(url, patience.stall, came.asked()) as answer:
            for done, size in came.take(answer, end):
                watch(done, size)
        watch(came.done, came.done)
        return came.digest.hexdigest()

    def stuck(_state: RetryCallState) -> bool:
        nonlocal furthest, barren
        barren = 1 if came.done > furthest else barren + 1
        furthest = max(furthest, came.done)
        return barren >= _ATTEMPTS

    attempts = Retrying(
        retry=retry_if_exception(lambda error: isinstance(error, Failure) and error.passing),
        stop=stuck,
        wait=wait_exponential(multiplier=patience.pause, max=_LONGEST_PAUSE),
        reraise=True,
    )
    try:
        return attempts(once)
    except Failure as failure:
        raise Unavailable(f"cannot fetch {url}: {failure}", hint=failure.hint) from failure


def fetch_text(url: str, target: Path, web: Web, patience: Patience) -> str:
    """What is at `url`, as text, by way of `target`; raises what `fetch` raises."""

    def bounded(done: int, _size: int | None) -> None:
        if done > LARGEST_TEXT:
            raise Failure("it is too long for a digest file")

    fetch(url, target, web, patience, bounded)
    return target.read_text(encoding="utf-8-sig", errors="replace")
