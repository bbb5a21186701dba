"""Whether the file system of a `local` target is mounted. Without it, rclone would fill the directory beneath."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import TypedDict

from kbootstrap.agent.files import lines, store
from kbootstrap.agent.programs import TIMED_OUT, ProgramError, stream
from kbootstrap.agent.system import Failure, read

FSTAB = "/etc/fstab"


class Mount(TypedDict):
    """The directory of a target on this host, and the file that records that and its mount point, a line each."""

    directory: str
    record: str


def require_mounted(mount: Mount, seconds: float, *, records: bool = True) -> None:
    """Raise Failure if the directory lacks the mount that /etc/fstab names, or that it had before. Also OSError."""
    directory, record = Path(mount["directory"]), mount["record"]
    actual, known = _mount_point(directory, seconds), read(record).splitlines()
    if (resolved := directory.resolve()) != directory:  # only now is it known to respond
        actual = _mount_point(resolved, seconds)
    recorded = Path(known[1]) if len(known) == 2 and known[0] == str(directory) else None
    reasons = {recorded: f"if it is to stay so, remove {record}"} if recorded else {}
    above = {directory, resolved, *directory.parents, *resolved.parents}
    reasons.update({point.resolve(): f"{FSTAB} has it" for point in _fstab_points() if point in above})
    expected = max(reasons, key=lambda point: len(point.parts), default=actual)
    is_mounted = len(actual.parts) >= len(expected.parts)
    if records and (recorded is None or (is_mounted and recorded != actual)):
        with suppress(OSError):  # a full disk must not keep a backup from the target
            Path(record).parent.mkdir(parents=True, exist_ok=True)
            store(Path(record), f"{directory}\n{actual}\n".encode())
    if not is_mounted:
        raise Failure(f"{expected} is not mounted ({reasons[expected]})")


def _mount_point(directory: Path, seconds: float) -> Path:
    """Return the deepest of a directory and its parents that is on another device than its parent. Raises Failure.

    Device numbers ignore the bind mounts of a unit's sandbox, and `stat` can be ended if an NFS server hangs.
    """
    paths, devices = (directory, *directory.parents), {}
    try:  # the final dot triggers an automount
        for line in lines(stream(("stat", "--format=%d %n", "--", *(f"{path}/." for path in paths)), seconds)):
            device, _, name = line.decode().partition(" ")
            devices[Path("/", name.lstrip("/"))] = device
    except ProgramError as error:  # it also fails for a directory that does not exist yet
        if error.code == TIMED_OUT or not devices:
            raise Failure(f"{directory} cannot be read: {error}") from error
    return next((path for path in paths if devices.get(path) not in (None, devices.get(path.parent))), paths[-1])


def _fstab_points() -> list[Path]:
    """Return the mount points in /etc/fstab, except those of bind mounts, which may have their parent's device."""
    rows = (line.split() for line in read(FSTAB).splitlines() if not line.lstrip().startswith("#"))
    names = (row[1] for row in rows if len(row) > 1 and not re.search(r"\br?bind\b", "".join(row[3:4])))
    return [Path(re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), name)) for name in names]
