"""What would stop a reset halfway: a mount within its data, or too little space for the data that it keeps."""

from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.directories import DiskUsage, MountsIn
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.facts.system.paths import KEPT_DATA
from kbootstrap.operations.reset.contents import BINARIES, CACHE, PROGRAMS
from kbootstrap.operations.reset.data import disposals
from kbootstrap.operations.reset.target import Target
from kbootstrap.steps.deletion import Deleted, MovedAside

_SPACE = DiskSpace(KEPT_DATA)


def _mounts(target: Target) -> MountsIn:
    """Leaves out the temporary data of pods, which is named by patterns: the reset unmounts their volumes itself."""
    steps = (step for step in disposals(target) if isinstance(step, Deleted | MovedAside))
    data = (path for step in steps for path in step.paths if isinstance(path, PurePosixPath))
    return MountsIn((*data, *(path for content in (*PROGRAMS, BINARIES, CACHE) for path in target.found(content))))


def _moved(target: Target) -> list[PurePosixPath]:
    steps = (step for step in disposals(target) if isinstance(step, MovedAside))
    return [path for step in steps if step.directory.is_relative_to(KEPT_DATA) for path in step.paths]


def obstacle_facts(target: Target) -> Sequence[Fact[Any]]:
    """Return the facts that `obstacles` needs."""
    moved = _moved(target)
    return (_mounts(target), _SPACE, *map(DiskUsage, moved), *(DiskSpace(path.parent) for path in moved))


def obstacles(target: Target, facts: Facts) -> Iterator[Problem]:
    """Report what the user must change before a host can be reset."""
    name, space = target.host.name, facts[_SPACE]
    for mount in facts[_mounts(target)]:
        message = f"a file system is mounted at {mount}, within what the reset removes"
        yield Problem.of(name, "reset-mounted", message, "unmount it on the host; its files then stay on it")
    copied = [path for path in _moved(target) if facts[DiskSpace(path.parent)].mount != space.mount]
    needed = sum(facts[DiskUsage(path)] or 0 for path in copied)
    if space.mount and needed > space.free_bytes:
        yield Problem.of(
            name,
            "reset-no-space",
            f"keeping {', '.join(map(str, copied))} needs {needed >> 20:,} MiB in {KEPT_DATA},"
            f" and {space.free_bytes >> 20:,} MiB are free",
            f"free space there, or make {KEPT_DATA} a link to a directory on a larger disk",
        )
