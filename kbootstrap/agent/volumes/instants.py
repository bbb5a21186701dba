"""Copies volumes as they were at one instant, which is what a power cut would have left.

The volumes are copied while the application runs, and the copies catch up until that is quick. If a pass finds no
change, they are of one instant. Otherwise the last pass runs while the pods are frozen.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from kbootstrap.agent.batch import ERRORS
from kbootstrap.agent.files import content, store
from kbootstrap.agent.programs import call
from kbootstrap.agent.system import Failure
from kbootstrap.agent.volumes.changes import Baseline, Survey, baseline
from kbootstrap.agent.volumes.config import COPIES, Config, report
from kbootstrap.agent.volumes.copies import Copy
from kbootstrap.agent.volumes.freezer import Freezer, find_freezers, frozen, seconds_until_turn
from kbootstrap.agent.volumes.mounts import without_symlinks
from kbootstrap.agent.volumes.selection import FREEZE_ANNOTATION, Volume, Writer, read_cluster, select_volumes
from kbootstrap.agent.volumes.space import Space

_RECORD = "copies"
"""The directories that hold copies, so that they are also deleted after a kill."""
_MAX_FILES = 500_000
"""More cannot be examined during a freeze, and their list would take too much memory."""
_MAX_BYTES_PER_SECOND = 4 * 2**30
"""No host compares files faster."""
_PASSES, _SLOW_PASSES, _FREEZES = 8, 2, 2
_HEADROOM = 0.8
"""The share of the allowed time that the pass before a freeze may take."""
_TICK_SECONDS = 0.02
"""A ctime lags the clock by less than this."""
_COPY_SECONDS = 3600
_DELETE_SECONDS = 1800


def directory_of_copy(config: Config, volume: Volume) -> Path:
    """Return the directory that holds a volume's copy. Several hosts may share its parent."""
    return Path(volume.path).with_name(f"{COPIES}{config.host}")


def delete_copies(config: Config) -> None:
    """Delete all copies, also those of a killed run. Raises Failure or OSError."""
    for directory in content(config.path(_RECORD)).decode().splitlines():
        call(("rm", "-rf", "--one-file-system", directory), _DELETE_SECONDS)
    config.path(_RECORD).unlink(missing_ok=True)


def copy_at_one_instant(config: Config, volumes: Sequence[Volume], surveys: Sequence[Survey]) -> None:
    """Fill `directory_of_copy` for these volumes. Raises Failure or OSError, with the reason why that is impossible."""
    if sum(found.files for found in surveys) > _MAX_FILES:
        raise Failure(f"it has over {_MAX_FILES} files")
    writers = _present_writers(config, volumes)
    seconds = min([config.freeze_seconds, *(writer.tolerance for writer in writers)])
    with _new_copies(config, volumes) as copies:
        plain = [found for copy, found in zip(copies, surveys) if not copy.shares_blocks]
        if sum(found.unsettled_size for found in plain) > seconds * _MAX_BYTES_PER_SECOND:
            raise Failure(f"the files that it writes are too large to compare in {seconds:g} s")
        space = Space((copy.source for copy in copies), config.eviction_percent)
        space.require(sum(found.size for found in plain))
        _catch_up(config, copies, space, writers, seconds)


def _present_writers(config: Config, volumes: Sequence[Volume]) -> list[Writer]:
    """Query the API again, if it responds: pods may have been replaced since the run began."""
    with suppress(Failure):
        names, objects = {volume.name for volume in volumes}, read_cluster(config._replace(api_seconds=0))
        volumes = [volume for volume in select_volumes(config, objects) if volume.name in names]
    return [writer for volume in volumes for writer in volume.writers]


@contextmanager
def _new_copies(config: Config, volumes: Sequence[Volume]) -> Iterator[list[Copy]]:
    directories = [directory_of_copy(config, volume) for volume in volumes]
    store(config.path(_RECORD), "".join(f"{directory}\n" for directory in set(directories)).encode())
    with ExitStack() as stack:
        copies = []
        for number, (volume, directory) in enumerate(zip(volumes, directories)):
            directory.mkdir(0o700, exist_ok=True)
            view = stack.enter_context(without_symlinks(config, directory.parent, "rw,nodev", f"mount-{number}"))
            name = Path(volume.path).name
            copies.append(Copy(view / name, view / directory.name / name))
        yield copies


def _catch_up(config: Config, copies: Sequence[Copy], space: Space, writers: Sequence[Writer], seconds: float) -> None:
    """Refresh the copies until they are of one instant. Raises Failure or OSError."""
    check, slow_passes, freezes = _limits(space, time.monotonic(), _COPY_SECONDS), 0, 0
    _refresh(copies, [baseline(copy.source) for copy in copies], check)
    for _ in range(_PASSES):
        baselines, began = [baseline(copy.source) for copy in copies], time.monotonic()
        if not _refresh(copies, baselines, check):
            return
        if (estimate := time.monotonic() - began) > _HEADROOM * seconds:
            if (slow_passes := slow_passes + 1) > _SLOW_PASSES:
                raise Failure(f"copying its changes takes {estimate:.1f} s, too long for a freeze of {seconds:g} s")
            continue
        freezers = _freezers(config, writers)
        if wait := seconds_until_turn(config, seconds, time.time()):
            time.sleep(wait)
            continue
        try:
            _refresh_frozen(space, copies, baselines, freezers, seconds)
            return
        except ERRORS:
            if (freezes := freezes + 1) == _FREEZES:
                raise
    raise Failure("its copy did not catch up within this node's turn")


def _freezers(config: Config, writers: Sequence[Writer]) -> list[Freezer]:
    if refusing := [writer.pod for writer in writers if not writer.may_freeze]:
        raise Failure(f"pod {refusing[0]} has the annotation {FREEZE_ANNOTATION}=false")
    if not (freezers := find_freezers(config, {writer.uid for writer in writers})):
        raise Failure("it changes, but no pod of its claim has a cgroup to freeze")
    return freezers


def _refresh_frozen(
    space: Space, copies: Sequence[Copy], baselines: Sequence[Baseline], freezers: Sequence[Freezer], seconds: float
) -> None:
    with frozen(freezers, seconds) as began:
        instant = time.time()
        time.sleep(_TICK_SECONDS)
        try:
            changes = _refresh(copies, baselines, _limits(space, began, seconds))
        finally:
            duration = time.monotonic() - began
    report(f"the pods of {', '.join(copy.source.name for copy in copies)} were frozen for {duration:.2f} s")
    if any(instant < changed <= time.time() for changed in changes):
        raise Failure("a process outside the pods of its claim writes to it")


def _refresh(copies: Sequence[Copy], baselines: Sequence[Baseline], check: Callable[[], None]) -> list[float]:
    return [changed for copy, since in zip(copies, baselines) for changed in copy.refresh(since, check)]


def _limits(space: Space, began: float, seconds: float) -> Callable[[], None]:
    """Return a cheap function that raises Failure once the time or the space is used up."""
    measured = began

    def check() -> None:
        nonlocal measured
        if (now := time.monotonic()) > began + seconds:
            raise Failure(f"it could not be copied within {seconds:g} s")
        if now > measured + 0.2:
            measured = now
            space.require()

    return check
