"""Plain OpenSSH, as a shell script would use it: the baseline."""

import subprocess
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.errors import CommandFailed

TIMEOUT = 600.0
"""Timeout in seconds for a command on a host: more than any needs on a busy machine."""


@dataclass(frozen=True, slots=True)
class OpenSsh:
    """An `ssh -F config` client."""

    config: Path

    def run(self, host: str, script: str) -> bytes:
        """Send a script to the stdin of a shell on the host, and return its output."""
        done = subprocess.run(
            [*self._command(host), "sh"], input=script.encode(), capture_output=True, timeout=TIMEOUT, check=False
        )
        return _output(host, done)

    def run_all(self, scripts: Mapping[str, str]) -> dict[str, bytes]:
        """Run scripts on many hosts in parallel, with one process each."""
        with ThreadPoolExecutor(len(scripts)) as pool:
            return dict(zip(scripts, pool.map(self.run, scripts, scripts.values()), strict=True))

    def send(self, host: str, file: Path, command: str) -> bytes:
        """Run a command on the host with a local file as its stdin, and return its output."""
        with file.open("rb") as content:
            done = subprocess.run(
                [*self._command(host), command], stdin=content, capture_output=True, timeout=TIMEOUT, check=False
            )
        return _output(host, done)

    def _command(self, host: str) -> list[str]:
        return ["ssh", "-F", str(self.config), "-o", "BatchMode=yes", host]


def _output(host: str, done: subprocess.CompletedProcess[bytes]) -> bytes:
    if done.returncode != 0:
        output = (done.stdout[-2000:] + done.stderr).decode(errors="replace")
        raise CommandFailed(f"ssh exited with code {done.returncode}", host=host, output=output)
    return done.stdout
