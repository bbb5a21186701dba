"""Finds a Go toolchain that is new enough."""

import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.errors import ArtifactError

_VERSION = re.compile(r"go(\d+)\.(\d+)(?:\.(\d+))?")
_VERSION_TIMEOUT = 60.0
"""Seconds that `go version` may take; it takes 10 ms, but far longer at a low priority on a busy machine."""


@dataclass(frozen=True, slots=True)
class Toolchain:
    """A `go` command and its version."""

    path: Path
    version: tuple[int, int, int]

    def __str__(self) -> str:
        return f"Go {'.'.join(map(str, self.version))}"


def find_go(minimum: str) -> Toolchain:
    """The first Go on PATH that is at least `minimum` (`1.26.0`), else the one of this Python environment."""
    needed = parse_version(f"go{minimum}")
    directories = [*map(Path, filter(None, os.get_exec_path())), Path(sys.executable).parent]
    found = []
    for path in (directory / "go" for directory in directories):
        try:
            if toolchain := _probe_version(path):
                if needed is None or toolchain.version >= needed:
                    return toolchain
                found.append(f"{toolchain} ({path})")
        except subprocess.TimeoutExpired:
            found.append(f"{path} (`go version` timed out after {_VERSION_TIMEOUT:g} s)")
    available = ", ".join(found) or "none"
    raise ArtifactError(
        f"building from source needs Go {minimum} or newer; found: {available}",
        hint="install Go, or reinstall kbootstrap with it: `uv tool install '.[build]'` in a checkout",
    )


def parse_version(text: str) -> tuple[int, int, int] | None:
    """Parse `go1.26` or `go version go1.26.1 linux/amd64`; None if the text has no version."""
    match = _VERSION.search(text)
    return None if match is None else (int(match[1]), int(match[2]), int(match[3] or 0))


def _probe_version(path: Path) -> Toolchain | None:
    environment = {**os.environ, "GOTOOLCHAIN": "local"}
    try:
        output = subprocess.check_output(
            [path, "version"], stderr=subprocess.DEVNULL, text=True, timeout=_VERSION_TIMEOUT, env=environment
        )
    except OSError, subprocess.CalledProcessError:
        return None
    version = parse_version(output)
    return None if version is None else Toolchain(path, version)
