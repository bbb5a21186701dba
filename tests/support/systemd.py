"""A fake systemd that records its calls."""

import subprocess
from pathlib import Path

from kbootstrap.operations.timers import LocalSystemd


def systemd_in(directory: Path, scope: tuple[str, ...] = ()) -> LocalSystemd:
    """The fake binaries are in `directory`/bin, which must come first in PATH."""
    program = directory / "bin" / "systemctl"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\necho systemctl "$@" >>{directory}/calls\n')
    program.chmod(0o755)
    return LocalSystemd(directory / "units", scope)


def recorded_calls(systemd: LocalSystemd) -> list[str]:
    """The recorded commands, in order."""
    return (systemd.directory.parent / "calls").read_text().splitlines()


def complaints(systemd: LocalSystemd) -> list[str]:
    """Return systemd's complaints about the units."""
    units = [str(path) for path in systemd.directory.iterdir()]
    done = subprocess.run(["systemd-analyze", "verify", *units], capture_output=True, text=True, check=False)
    return [line for line in done.stderr.splitlines() if any(Path(unit).name in line for unit in units)]
