"""One round of the recorder: watch etcd for some seconds, and write what arrives as a segment.

Each round starts a new watch at the last recorded event, and compares that event with its digest (the anchor). So a
history that was replaced in the meantime is noticed, and every round is also the recovery from a crash.
"""

from __future__ import annotations

import gzip
import os
import shutil
import time
from itertools import chain
from math import ceil
from pathlib import Path
from typing import NamedTuple

from kbootstrap.agent.backup.config import COPY_SECONDS, QUEUES, Config, report
from kbootstrap.agent.backup.prune import limit_changes
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import Position, State
from kbootstrap.agent.batch import explained
from kbootstrap.agent.files import chunks, digest, lines, parse_object, publish
from kbootstrap.agent.programs import TIMED_OUT, ProgramError, call, stream
from kbootstrap.agent.storage.names import CHANGES, Origin, SegmentName, segment_path
from kbootstrap.agent.storage.signatures import segment_tag
from kbootstrap.agent.system import Failure

_NO_ANCHOR = "-"


class Watch(NamedTuple):
    """The first and last responses of a watch, when the last arrived, their total size, and why it ended early."""

    first: bytes
    last: bytes
    until: int
    size: int
    error: ProgramError | None


def record_round(source: Source, work: Path, seconds: float) -> bool:
    """Record for `seconds`, and return whether a segment was written. Raises Failure or OSError."""
    config, state, began = source.config, State(source.config), int(time.time())
    (etcd_id, revision), start = _header(config), state.position()
    if start is None:
        _begin_chain(source, f"{state.directory}/position cannot be read" if state.has("position") else "")
        return False
    if start.etcd_id != etcd_id or revision < start.revision:
        _begin_chain(source, "etcd was restored or recreated")
        return False
    source.require_data()
    limit_changes(source, config.member().status()["dbSize"])
    if shutil.disk_usage(config.directory).free <= config.record_spare:
        raise Failure(f"{config.directory} has less than {config.record_spare >> 20} MiB free, which is left to etcd")
    work.mkdir(exist_ok=True)
    watch = _watch(source, start, seconds, work / "changes.gz")
    if watch.first and start.anchor not in (_NO_ANCHOR, _anchors(watch.first).get(start.revision)):
        _begin_chain(source, f"etcd's revision {start.revision} differs from the recorded one")
        return False
    last, anchor = max(_anchors(watch.last).items(), default=(start.revision, ""))
    if last > start.revision:
        end = start._replace(revision=last, anchor=anchor, time=watch.until)
        _write_segment(source, work / "changes.gz", start, end)
        state.set("position", *end)
        state.set("volume", state.number("volume") + watch.size)
    if last >= revision:
        state.set("recorded", began if watch.error else int(time.time()))
    if watch.error and "has been compacted" in watch.error.errors:
        _begin_chain(source, f"etcd was compacted beyond revision {last}")
    elif watch.error:
        raise Failure(f"the watch on the etcd member of {config.host} ended: {watch.error}")
    return last > start.revision


def _header(config: Config) -> tuple[str, int]:
    """Return etcd's ID and revision by a linearizable read, which fails on a member without quorum."""
    response = config.member().get("/registry/namespaces/kube-system", "--keys-only")
    if "kvs" not in response:
        raise Failure("etcd has no Kubernetes objects yet")
    return f"{response['header']['cluster_id']:x}", response["header"]["revision"]


def _begin_chain(source: Source, reason: str) -> None:
    """Record from the current revision on. A reason is reported as a gap."""
    (etcd_id, revision), state, now = _header(source.config), State(source.config), int(1000 * source.clock.now())
    if reason:
        report(f"there is a gap in the recorded changes: {reason}; a new snapshot closes it")
        state.record_gap(reason)
    state.set("position", *Position(etcd_id, revision, _NO_ANCHOR, now, now))


def _watch(source: Source, start: Position, seconds: float, path: Path) -> Watch:
    """Write each response with its time of arrival. Only the first and the last are ever parsed."""
    revision = start.revision + 1 if start.anchor == _NO_ANCHOR else start.revision
    command = (source.config.etcdctl, "watch", "--prefix", "", f"--rev={revision}", "--write-out=json")
    first, last, until, size, failure = b"", b"", 0, 0, None
    with gzip.open(path, "wb", compresslevel=6) as file:
        try:
            for line in lines(stream(command, seconds)):
                if b'"kv"' in line:
                    first, last, until = first or line, line, ceil(1000 * source.clock.now())
                    size += file.write(b"%d %s\n" % (until, line))
        except ProgramError as error:
            failure = None if error.code == TIMED_OUT else error
    return Watch(first, last, until, size, failure)


def _anchors(response: bytes) -> dict[int, str]:
    """Return a digest of the last event of each revision in a watch response."""
    pairs = {event["kv"]["mod_revision"]: event["kv"] for event in parse_object(response).get("Events", ())}
    return {
        revision: digest([f"{revision} {pair['key']} {pair.get('value', 'null')}\n".encode()])[:16]
        for revision, pair in pairs.items()
    }


def _write_segment(source: Source, plain: Path, start: Position, end: Position) -> None:
    config, tags, file = source.config, source.tags(), plain.with_suffix(".age")
    segment = SegmentName(
        start.time, end.time, start.revision, end.revision, "", config.host, Origin(start.etcd_id, *tags)
    )
    tag = segment_tag(key.changes_key, segment, digest(chunks(plain))) if (key := config.key()) else b""
    with explained("the changes could not be encrypted"):
        age = ("age", "--encrypt", "--recipients-file", config.recipients, "--output", file)
        call(age, COPY_SECONDS, chain(chunks(plain), [tag]))
    if tags != source.tags():
        raise Failure("the keys or recipients changed during the encryption")  # the round is repeated
    name = str(segment._replace(digest=digest(chunks(file))[:16]))
    publish(file, config.path(CHANGES, name))
    for target in config.targets:
        link = config.path(QUEUES, target, segment_path(name))
        link.parent.mkdir(parents=True, exist_ok=True)
        os.link(config.path(CHANGES, name), link)
