"""Backup targets that are directories on the hosts, and may be on a mount of their own."""

import re
from pathlib import PurePath, PurePosixPath

from kbootstrap.agent.storage.mounts import Mount
from kbootstrap.model.sections.backup import Backup
from kbootstrap.shell import joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step

_RECORDS = ".mounts"


def local_mounts(wanted: Backup, state: PurePath) -> dict[str, Mount]:
    """Describe the targets that are directories on the host, for the job whose directory is `state`."""
    return {
        name: Mount(directory=str(directory), record=str(state / _RECORDS / name))
        for name, directory in local_directories(wanted).items()
    }


def record_mounts(wanted: Backup, command: PurePosixPath, state: PurePath) -> list[Step]:
    """Have a job record the present mounts, so that it also notices one that is lost before its first backup."""
    mounts = local_mounts(wanted, state).values()
    recorded = joined((sh(t"grep -qsxF {mount['directory']} {mount['record']}") for mount in mounts), " && ")
    return [Command("record the mounts of local targets", sh(t"{command} mounts record"), recorded)] if mounts else []


def mount_units(wanted: Backup) -> tuple[str, ...]:
    """Return the units that could mount the targets. `remote-fs.target` does not wait for one with `nofail`."""
    points = {point for path in local_directories(wanted).values() for point in (path, *path.parents) if point.name}
    return tuple(sorted(f"{_escape(point)}.mount" for point in points))


def local_directories(wanted: Backup) -> dict[str, PurePosixPath]:
    """Return the directories of the `local` targets, by name. A relative one depends on how the job was started."""
    paths = {name: target.path for name, target in wanted.targets.items() if target.type == "local"}
    return {name: PurePosixPath("/", path.lstrip("/")) for name, path in paths.items() if path.startswith("/")}


def _escape(path: PurePosixPath) -> str:
    """Return a path as a unit's name has it (systemd.unit(5), "String Escaping")."""
    escaped = re.sub(rb"^\.|[^\w:./]", lambda match: b"\\x%02x" % match[0][0], str(path)[1:].encode())
    return escaped.decode().replace("/", "-")
