"""Whether the file system of a `local` target is mounted. Without it, rclone would fill the directory beneath."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import TypedDict

from kbootstrap.agent.files import store
from kbootstrap.agent.programs import call
from kbootstrap.agent.system import Failure, read

FSTAB = "/etc/fstab"
_SECONDS = 60


class Mount(TypedDict):
    """The directory of a target on this host, and the file that records that and its mount point, a line each."""

    directory: str
    record: str


def require_mounted(mount: Mount, *, records: bool = True) -> None:
    """Raise Failure if the directory lacks the mount that /etc/fstab names, or that it had before. Also OSError."""
    directory, record = PurePosixPath(mount["directory"]), mount["record"]
    actual, lines = _mount_point(directory), read(record).splitlines()
    recorded = PurePosixPath(lines[1]) if len(lines) == 2 and lines[0] == str(directory) else None
    reasons = {recorded: f"if it is to stay so, remove {record}"} if recorded else {}
    reasons.update(dict.fromkeys(_fstab_points(directory), f"{FSTAB} has it"))
    expected = max(reasons, key=lambda point: len(point.parts), default=actual)
    is_mounted = len(actual.parts) >= len(expected.parts)
    if records and (recorded is None or (is_mounted and recorded != actual)):
        with suppress(OSError):  # a full disk must not keep a backup from the target
            Path(record).parent.mkdir(parents=True, exist_ok=True)
            store(Path(record), f"{directory}\n{actual}\n".encode())
    if not is_mounted:
        raise Failure(f"{expected} is not mounted ({reasons[expected]})")


def _mount_point(directory: PurePosixPath) -> PurePosixPath:
    """Return the deepest of a directory and its parents that is on another device than its parent.

    Device numbers ignore the bind mounts of a unit's sandbox, and `stat` can be ended if an NFS server hangs.
    """
    paths, devices = (directory, *directory.parents), {}
    output = call(("sh", "-c", 'stat --format="%d %n" -- "$@" || :', "sh", *(f"{path}/." for path in paths)), _SECONDS)
    for line in output.splitlines():
        device, _, name = line.partition(" ")
        devices[PurePosixPath("/", name.lstrip("/"))] = device
    return next((path for path in paths if devices.get(path) not in (None, devices.get(path.parent))), paths[-1])


def _fstab_points(directory: PurePosixPath) -> list[PurePosixPath]:
    """Return the mount points in /etc/fstab at or above a directory. A bind mount may have its parent's device."""
    rows = (line.split() for line in read(FSTAB).splitlines() if not line.lstrip().startswith("#"))
    names = (row[1] for row in rows if len(row) > 1 and not re.search(r"\br?bind\b", "".join(row[3:4])))
    points = (PurePosixPath(re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), name)) for name in names)
    return [point for point in points if point in (directory, *directory.parents)]
