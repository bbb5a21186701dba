"""Uploads each recorded change about once. The hosts coordinate only through what the target has."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from kbootstrap.agent.backup.config import QUEUES, Config
from kbootstrap.agent.backup.locations import Target
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.batch import ERRORS
from kbootstrap.agent.programs import ProgramError
from kbootstrap.agent.storage.moments import History
from kbootstrap.agent.storage.names import (
    DAMAGED,
    SegmentName,
    parse_segments,
    segment_directory,
    segment_path,
)

_MAX_LISTINGS = 4
"""With more directories, as after an outage, one recursive listing is cheaper."""


class _Others(NamedTuple):
    """The queued segments whose changes other hosts have sent, and those that are `certain` to have arrived.

    `until` is the Unix time of the newest change of a host that has precedence.
    """

    sent: list[SegmentName]
    certain: list[SegmentName]
    until: int


def upload_changes(source: Source, name: str) -> None:
    """Empty a target's queue, unless another host is about to upload the same changes. Errors go into the state."""
    config, state = source.config, State(source.config)
    target = Target(config, name, config.path(QUEUES, name, ".work"))
    try:
        _upload(source, state, target)
        state.clear(f"error.{name}")
    except ERRORS as error:
        state.clear(f"listed.{name}")  # it may return empty
        state.record_error(name, f"the changes cannot be written to the target {name}: {error}")


def _upload(source: Source, state: State, target: Target) -> None:
    config, now = source.config, source.clock.now()
    queue, saved, recent = config.path(QUEUES, target.name), state.number("recorded"), int(now) - config.standby_seconds
    queued = parse_segments(file.name for file in queue.rglob("*.gz.age"))
    others = _Others([], [], 0)
    if not queued and not state.saved_until(target.name):
        return  # nothing has shown yet that the target works
    # The first host looks only after an interruption.
    if len(queued) > (1 if config.host == min(config.members) else 0):
        with suppress(*ERRORS):  # the upload reports the error
            others = _sent_by_others(config, target, queued)
            _unqueue(queue, others.certain)
            queued = sorted(set(queued).difference(others.certain))
    if others.until >= recent and all(segment.until // 1000 >= recent for segment in {*queued} - {*others.sent}):
        state.set(f"standby.{target.name}")
        until = others.until + round(time.time() - now)  # the state has this host's time
        saved = min(until, saved or until)
    else:
        state.clear(f"standby.{target.name}")
        _send(state, target, queue, queued)
    state.set(f"saved.{target.name}", saved)
    for directory in queue.glob("[0-9]*"):
        with suppress(OSError):
            if directory.stat().st_mtime < time.time() - 3600:  # the recorder may be about to use a newer one
                directory.rmdir()


def _send(state: State, target: Target, queue: Path, queued: Sequence[SegmentName]) -> None:
    """Upload segments. An append-only target gets one at a time, so that an interruption truncates only the last."""
    options = ("--no-traverse", "--order-by", "name", *(("--transfers=1",) if target.is_append_only else ()))
    try:
        target.rclone.write("copy", *options, queue, target.changes, files=[segment_path(str(one)) for one in queued])
    except ProgramError:
        with suppress(*ERRORS):  # the next upload fails in the same way
            _give_up_truncated(state, target, queue, queued if target.is_append_only else ())
        raise
    _unqueue(queue, queued)


def _give_up_truncated(state: State, target: Target, queue: Path, queued: Sequence[SegmentName]) -> None:
    """Mark the truncated copies of segments, which cannot be replaced, and have a snapshot close the gap."""
    sizes = target.rclone.look_up(target.changes, [segment_path(str(segment)) for segment in queued])
    if truncated := [path for path, size in sizes.items() if size != (queue / path).stat().st_size]:
        markers = [f"{path}{DAMAGED}" for path in truncated]
        for marker in markers:
            (queue / marker).touch()  # empty, since the target may be full
        target.rclone.write("copy", "--no-traverse", queue, target.changes, files=markers)
        state.require_snapshot(target.name)
        state.record_gap(f"an upload to the append-only target {target.name} was interrupted")
        for path in (*truncated, *markers):
            (queue / path).unlink()


def _sent_by_others(config: Config, target: Target, queued: Sequence[SegmentName]) -> _Others:
    directories = {segment_directory(time) for segment in queued for time in (segment.since, segment.until)}
    listings = map(target.segments, directories if len(directories) <= _MAX_LISTINGS else [""])
    names = {name for listing in listings for name in listing}
    history = History((), names)
    peers = (link.segment for link in history.links if link.segment.host < config.host)
    newest = max((segment.until for segment in peers if segment.origin == queued[-1].origin), default=0)
    certain = sent = history.covered(queued)
    if target.is_append_only:  # each host's last file may be truncated, and so may what this host has tried to send
        last = {segment.host: str(segment) for segment in parse_segments(names)}
        certain = History((), names.difference(last.values())).covered(one for one in sent if str(one) not in names)
    return _Others(sent, certain, newest // 1000)


def _unqueue(queue: Path, segments: Iterable[SegmentName]) -> None:
    for segment in segments:
        (queue / segment_path(str(segment))).unlink(missing_ok=True)
