"""Take a snapshot from the data directory of an etcd member that has no quorum, and choose the newest of several.

The directory is only read: a temporary etcd runs on a copy. It listens on Unix sockets in a directory that only root
can enter, and has no certificates, so the other members do not accept it as a peer.
"""

import gzip
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import PurePath, PurePosixPath

from kbootstrap.backups.archives.chains import saved_states
from kbootstrap.backups.archives.errors import Unproven
from kbootstrap.backups.archives.sources import Source, backup_time, list_copies
from kbootstrap.backups.serving.etcd import QUICK_ELECTION, QUOTA_BYTES, START_SECONDS
from kbootstrap.backups.serving.maintenance import COPY_SECONDS, disarm_alarms, save_compacted
from kbootstrap.backups.serving.on_host import HostScratch
from kbootstrap.backups.serving.scratch import Rejected
from kbootstrap.components.etcd.member_setup import member_setups
from kbootstrap.errors import Advice, CommandFailed, KbootstrapError, PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.changes import MAX_LAG_SECONDS, parse_segment
from kbootstrap.kube.etcd import EtcdClient
from kbootstrap.operations.restore.earlier import Earlier
from kbootstrap.operations.restore.wal import LogEnd, read_log_end
from kbootstrap.operations.runner.run import Run
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

SNAPSHOT = "survivor.db"
_CORRUPT = 2
"""etcd's AlarmType."""
_CLIENT, _PEER = "unix://client:0", "unix://peer:0"
_MEMBER = ("--name=survivor", f"--initial-cluster=survivor={_PEER}", f"--initial-advertise-peer-urls={_PEER}")
_MAX_REASON = 200
_CHUNK = 8 * 2**20


_MARGIN = timedelta(seconds=MAX_LAG_SECONDS)
"""For clocks that differ, and recorders that lag."""


@dataclass(frozen=True, slots=True)
class Survivor:
    """The data that an etcd member has left."""

    host: str
    log: LogEnd
    written: datetime
    """When its files last changed, by the host's clock."""
    revision: int = 0
    """0 if it is unknown, because no snapshot was taken."""
    db_bytes: int = 0
    log_error: str = ""
    """Why etcd cannot replay the WAL, so that only the database file is used."""
    damage: str = ""
    """Why the data is unusable."""
    diverged: bool = False
    """Whether etcd has raised a CORRUPT alarm for this member."""

    def describe(self) -> str:
        """Describe the member's data in one line."""
        if self.damage:
            return f"{self.host}: its data is unusable: {self.damage}"
        position = f"revision {self.revision}" if self.revision else f"Raft index {self.log.index}"
        text = f"{self.host}: {position}, last written {self.written:%Y-%m-%d %H:%M:%S} UTC"
        text += "; it differs from the other members' data (CORRUPT alarm)" if self.diverged else ""
        if self.log_error:
            text += f"; without its WAL, so its last writes may be missing ({self.log_error})"
        return text


def read_survivor(host: Connection, member: PurePosixPath) -> Survivor:
    """Read how far the WAL in a host's `member` directory goes, without writing anything. Raises CommandFailed."""
    files = host.run(sh(t"stat --format='%n %Y' {member}/snap/db {member}/wal/*.wal")).text.splitlines()
    times = {PurePosixPath(path).name: int(time) for path, _, time in (line.rpartition(" ") for line in files)}
    name = max(times.keys() - {"db"}, default="")
    log = read_log_end(name, b"".join(_read_file(host, member / "wal" / name))) if name else LogEnd()
    written = datetime.fromtimestamp(max(times.values(), default=0), UTC)
    return Survivor(host.name, log, written, log_error="" if log.cluster else "it is missing or unreadable")


def _read_file(host: Connection, path: PurePosixPath) -> Iterator[bytes]:
    """Yield a WAL file in chunks, up to the zeros that etcd has preallocated."""
    for number in count():
        read = sh(t"dd if={path} bs={_CHUNK} skip={number} count=1 iflag=fullblock status=none | gzip -1")
        chunk = gzip.decompress(host.run(read, timeout=COPY_SECONDS).require(f"cannot read {path}").stdout)
        yield chunk
        if len(chunk) < _CHUNK or chunk == bytes(_CHUNK):
            return


def take_snapshot(scratch: HostScratch, binaries: PurePath, member: PurePosixPath) -> Survivor:
    """Write SNAPSHOT in the scratch directory from a host's `member` directory, using the etcd in `binaries`.

    If etcd cannot start from the WAL (it is damaged, or the member was a learner), the database file alone is used.
    Raises CommandFailed for problems of the host rather than of the data.
    """
    copy = PurePosixPath(scratch.path("replay/member"))
    parts = sh(t"snap wal")  # in this order, so that the WAL is not older than the database
    script = sh(t"""\
set -e; mkdir -p {copy}; cd {member}
for part in {parts}; do [ ! -d $part ] || cp -R --preserve=timestamps --sparse=always $part {copy}; done""")
    scratch.connection.run(script, timeout=COPY_SECONDS).require(f"cannot copy {member}")
    survivor = read_survivor(scratch.connection, copy)
    if survivor.log.commit_record:
        record = scratch.write("commit", survivor.log.commit_record)
        target = (f"of={copy}/wal/{survivor.log.file}", f"seek={survivor.log.offset}", "oflag=seek_bytes")
        scratch.run(("dd", f"if={record}", *target, "conv=notrunc"), seconds=START_SECONDS)
    try:
        if not survivor.log_error:
            return _save(scratch, binaries, survivor, "replay", "--force-new-cluster")
    except (Unproven, CommandFailed) as error:
        survivor = replace(survivor, log_error=_reason(error))
    scratch.stop()
    scratch.run(("rm", "-rf", "replay", SNAPSHOT), seconds=COPY_SECONDS)
    restore = (binaries / "etcdutl", "snapshot", "restore", member / "snap/db", "--skip-hash-check", *_MEMBER)
    try:
        scratch.run((*restore, "--data-dir=database"), seconds=COPY_SECONDS)
        return _save(scratch, binaries, survivor, "database")
    except (Unproven, Rejected) as error:
        return replace(survivor, damage=_reason(error))


def _save(scratch: HostScratch, binaries: PurePath, survivor: Survivor, data: str, *flags: str) -> Survivor:
    """Run etcd on the directory `data`, and save a verified SNAPSHOT without alarms. Raises Unproven, CommandFailed."""

    def etcdctl(arguments: Sequence[str], seconds: float) -> str:
        command = (binaries / "etcdctl", f"--endpoints={_CLIENT}", *arguments)
        return scratch.run(command, seconds=seconds + START_SECONDS)

    etcd = EtcdClient(etcdctl, COPY_SECONDS)
    urls = (f"--listen-client-urls={_CLIENT}", f"--advertise-client-urls={_CLIENT}", f"--listen-peer-urls={_PEER}")
    options = (f"--data-dir={data}", f"--quota-backend-bytes={QUOTA_BYTES}", "--log-level=error", *flags)
    scratch.start(data, (binaries / "etcd", *_MEMBER, *urls, *options, *QUICK_ELECTION))
    alarms = disarm_alarms(scratch, data, etcd, START_SECONDS * scratch.connection.scale)
    revision, keys = etcd.position("/")
    if not keys:
        raise Unproven("the database is empty")
    save_compacted(etcd, SNAPSHOT)
    scratch.stop()
    verify = (binaries / "etcdutl", "snapshot", "status", SNAPSHOT, "--write-out=json")
    size = json.loads(scratch.run(verify, seconds=COPY_SECONDS))["totalSize"]
    diverged = {"memberID": survivor.log.member, "alarm": _CORRUPT} in alarms
    return replace(survivor, revision=revision, db_bytes=size, diverged=diverged)


def _reason(error: Unproven | CommandFailed) -> str:
    """Return the line of etcd's output that says why it failed, or else the error's message."""
    lines = (error.output or "").splitlines()
    return next((line for line in lines if line.startswith(("panic:", "Error:"))), error.message)[:_MAX_REASON]


def choose_survivor(survivors: Sequence[Survivor], wanted: str | None = None) -> Survivor:
    """Return the survivor with the newest usable data, or that of the host `wanted`. Raises PreflightFailed."""
    problems = [Problem(survivor.describe()) for survivor in survivors]
    intact = [survivor for survivor in survivors if not survivor.damage]
    usable = [survivor for survivor in intact if (survivor.host == wanted if wanted else not survivor.diverged)]
    if not usable:
        anyway = f"; `--from {intact[0].host}` uses the data of that host" if intact else ""
        raise PreflightFailed(
            f"{f'{wanted} has no' if wanted else 'no reachable host has'} usable etcd data",
            problems,
            hint=Advice("if a disk is not mounted, mount it; otherwise restore a backup ({})", "restore") + anyway,
        )
    if len({survivor.log.cluster for survivor in usable} - {0}) > 1:
        raise PreflightFailed(
            "the hosts have the data of different etcd clusters",
            problems,
            hint="some were left out of an earlier restore or recovery: name a host with current data with `--from`",
        )
    # Not by revision: a deposed leader's log can be longer than the others, and still lack acknowledged writes.
    replayed = [survivor for survivor in usable if not survivor.log_error]
    elected = sorted(replayed, key=lambda survivor: (survivor.log.term, survivor.log.index), reverse=True)[:1]
    return max(
        (*elected, *(survivor for survivor in usable if survivor.log_error)), key=lambda survivor: survivor.revision
    )


def newer_backups(cluster: str, survivor: Survivor, sources: Sequence[Source], emit: Sink) -> str:
    """Say where backups are newer than the survivor's data, and by how much; empty if they are not known to be."""
    for source in sources:
        try:
            if newer := _newer_at(cluster, survivor, source, emit):
                return f"{source.name} has {newer}"
        except KbootstrapError as error:
            emit(Note(f"{source.name} is not checked for newer backups: {error.message}", level="warning"))
    return ""


def _newer_at(cluster: str, survivor: Survivor, source: Source, emit: Sink) -> str:
    segments = [segment for segment in map(parse_segment, source.segments()) if segment]
    copies = list_copies(source, lambda fault: emit(Note(fault, level="warning")))
    states = saved_states((copy for copy in copies if backup_time(cluster, copy.id)), segments)
    if not states:
        return ""
    revision, is_own = states[0].revision, int(states[0].origin.etcd_id or "0", 16) == survivor.log.cluster
    if is_own and 0 < survivor.revision < revision:
        return f"changes up to revision {revision}, {revision - survivor.revision} more than {survivor.host}"
    newest = next((datetime.fromtimestamp(one.time, UTC) for one in states if not one.is_stale), survivor.written)
    return f"data from {newest:%Y-%m-%d %H:%M:%S} UTC" if newest > survivor.written + _MARGIN else ""


def previous_clusters(run: Run, earlier: Earlier) -> dict[str, int]:
    """Return the ID of the etcd cluster in each host's data from before the restore; 0 if it has no WAL."""
    members = member_setups(run.cluster, run.connections)
    places = {name: earlier.record.aside if name in earlier.aside else "" for name in earlier.with_previous_data}
    return {
        name: read_survivor(run.connections[name], members[name].data / place / "member").log.cluster
        for name, place in places.items()
    }
