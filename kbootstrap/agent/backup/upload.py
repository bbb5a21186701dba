"""Uploads each recorded change about once. The hosts coordinate only through what the target has."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from kbootstrap.agent.backup.config import QUEUES, Config
from kbootstrap.agent.backup.locations import Target
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.batch import ERRORS
from kbootstrap.agent.storage.moments import History
from kbootstrap.agent.storage.names import SegmentName, parse_segments, segment_directory, segment_path

_MAX_LISTINGS = 4
"""With more directories, as after an outage, one recursive listing is cheaper."""


def upload_changes(config: Config, name: str) -> None:
    """Empty a target's queue, unless another host is about to upload the same changes. Errors go into the state."""
    state = State(config)
    target = Target(config, name, config.path(QUEUES, name, ".work"))
    try:
        _upload(config, state, target)
        state.clear(f"error.{name}")
    except ERRORS as error:
        if target.is_append_only:  # a partial file cannot be replaced there
            state.require_snapshot(name)
        state.clear(f"listed.{name}")  # it may return empty
        state.record_error(name, f"the changes cannot be written to the target {name}: {error}")


def _upload(config: Config, state: State, target: Target) -> None:
    queue, saved = config.path(QUEUES, target.name), state.number("recorded")
    recent = int(time.time()) - config.standby_seconds
    queued, peer = parse_segments(file.name for file in queue.rglob("*.gz.age")), 0
    if not queued and not state.saved_until(target.name):
        return  # nothing has shown yet that the target works
    if len(queued) > (
        1 if config.host == min(config.members) else 0
    ):  # the first host looks only after an interruption
        with suppress(*ERRORS):  # the upload reports the error
            sent, peer = _sent_by_others(config, target, queued)
            _unqueue(queue, sent)
            queued = sorted(set(queued).difference(sent))
    if peer >= recent and all(segment.until // 1000 >= recent for segment in queued):
        state.set(f"standby.{target.name}")
        saved = min(peer, saved or peer)
    else:
        state.clear(f"standby.{target.name}")
        paths = [segment_path(str(segment)) for segment in queued]
        target.rclone.write("copy", "--no-traverse", "--order-by", "name", queue, target.changes, files=paths)
        _unqueue(queue, queued)
    state.set(f"saved.{target.name}", saved)
    for directory in queue.glob("[0-9]*"):
        with suppress(OSError):
            if directory.stat().st_mtime < recent - 3600:  # the recorder may be about to use a newer one
                directory.rmdir()


def _sent_by_others(config: Config, target: Target, queued: Sequence[SegmentName]) -> tuple[list[SegmentName], int]:
    """Return the segments that need no upload, and the Unix time of the newest change of a host that has precedence."""
    directories = {segment_directory(time) for segment in queued for time in (segment.since, segment.until)}
    listings = map(target.segments, directories if len(directories) <= _MAX_LISTINGS else [""])
    history = History((), [name for listing in listings for name in listing])
    peers = (link.segment for link in history.links if link.segment.host < config.host)
    newest = max((segment.until for segment in peers if segment.origin == queued[-1].origin), default=0)
    return history.covered(queued), newest // 1000


def _unqueue(queue: Path, segments: Iterable[SegmentName]) -> None:
    for segment in segments:
        (queue / segment_path(str(segment))).unlink(missing_ok=True)
