"""Notices a target that has stopped responding.

rclone's timeout applies to each request, and it repeats requests and whole commands, so it waits for many minutes. Nor
does a command's duration tell a silent target from a large file. So a small request runs beside every slow command.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

SILENT_SECONDS = 60.0
PAUSE_SECONDS = 10.0
"""The time before a command's first probe, and between probes."""
_PATIENT = ("--contimeout=1h", "--timeout=1h", "--retries=1", "--low-level-retries=1")
"""rclone must not end by a timeout of its own, which would look like a response."""


def describe_silence(target: str) -> str:
    """Say that a target is silent."""
    return f"the target {target} has sent nothing for {SILENT_SECONDS:.0f} s"


class Probe:
    """Lists a missing directory below the rclone path `path`, again and again. An error counts as a response too."""

    def __init__(self, rclone: Sequence[str], path: str, env: Mapping[str, str], *, at_once: bool = False) -> None:
        self._command, self._env = [*rclone, "lsf", *_PATIENT, f"{path}/.probe/"], env
        self._process: subprocess.Popen[bytes] | None = None
        self._since = time.monotonic() - (PAUSE_SECONDS if at_once else 0)
        self.has_responded = False

    def is_silent(self) -> bool:
        """Start a request if one is due, and return whether one has gone unanswered for too long. Does not block."""
        now, null = time.monotonic(), subprocess.DEVNULL
        if self._process and self._process.poll() is not None:
            self._process, self._since, self.has_responded = None, now, True
        if not self._process and now - self._since >= PAUSE_SECONDS:
            self._since = now
            try:
                self._process = subprocess.Popen(self._command, stdin=null, stdout=null, stderr=null, env=self._env)
            except OSError:  # the real command reports that
                self.has_responded = True
        return now - self._since >= SILENT_SECONDS

    def close(self) -> None:
        """End the request. One that hangs in the kernel, as on a dead NFS server, is left behind."""
        if self._process:
            self._process.kill()
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(1)
