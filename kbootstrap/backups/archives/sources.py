"""Find and fetch backups from a local directory, a host's backup directory or a target."""

import re
import tarfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from fnmatch import fnmatch
from functools import partial
from io import BytesIO
from pathlib import Path, PurePosixPath
from typing import Protocol

from kbootstrap.agent.storage.lines import FORKS, line_directory, parse_forks
from kbootstrap.agent.storage.names import CHANGES, Origin, fork_of
from kbootstrap.agent.storage.recency import NO_QUORUM, Point, latest_first
from kbootstrap.backups.archives.archive import read_listing
from kbootstrap.backups.archives.errors import BackupMissing
from kbootstrap.backups.archives.manifest import Listing
from kbootstrap.components.etcd.backup import DIRECTORY, SCRIPT
from kbootstrap.errors import Advice, CommandFailed, KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.backups import BackupCopy, Location
from kbootstrap.facts.system.paths import KEPT_DATA
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.hosts.download import CHUNK, CHUNK_SECONDS, download
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

LATEST = "latest"
RECORDS = sh(t"*Z-*.json")


class Source(Protocol):
    """A location that stores backups."""

    @property
    def name(self) -> str:
        """The name of this backup location in messages."""
        ...

    def forks(self) -> Sequence[str]:
        """List the forks that have backups here. Raises KbootstrapError."""
        ...

    def of_line(self, fork: str) -> Source:
        """Return the part of this location that has one line's backups: a fork's, or the original's if empty."""
        ...

    def names(self) -> Sequence[str]:
        """List the names of the files at this backup location."""
        ...

    def records(self) -> Mapping[str, str]:
        """Read the backups' JSON files, by name."""
        ...

    def fetch(self, name: str, target: Path) -> None:
        """Copy a file to this machine. Raises KbootstrapError."""
        ...

    def write(self, name: str, content: bytes) -> None:
        """Write a small file atomically."""
        ...

    def segments(self) -> Mapping[str, int]:
        """List the files of recorded changes at this backup location, with their sizes."""
        ...

    def fetch_segments(self, sizes: Mapping[str, int], directory: Path) -> None:
        """Copy files of recorded changes to a local directory, skipping missing ones. Raises KbootstrapError."""
        ...


@dataclass(frozen=True, slots=True)
class DirectoryPath:
    """A directory on this machine that holds backups. With `fork`, only those of that line are listed."""

    path: Path
    fork: str | None = None

    @property
    def name(self) -> str:
        return str(self.path)

    def forks(self) -> Sequence[str]:
        directories = (entry.name for entry in (self.path / FORKS).glob("*"))
        return parse_forks({*map(fork_of, self.names()), *directories})

    def of_line(self, fork: str) -> DirectoryPath:
        own = Path(line_directory(str(self.path), fork))
        return DirectoryPath(own if own.is_dir() else self.path, fork)

    def names(self) -> Sequence[str]:
        try:
            return _in_line(self.fork, (entry.name for entry in self.path.iterdir() if entry.is_file()))
        except OSError as error:
            raise BackupMissing(f"the directory {self.path} cannot be read: {error.strerror}") from error

    def records(self) -> Mapping[str, str]:
        try:
            return {
                name: (self.path / name).read_text(errors="replace") for name in self.names() if fnmatch(name, RECORDS)
            }
        except OSError as error:
            raise CommandFailed(f"{error.filename} cannot be read: {error.strerror}") from error

    def fetch(self, name: str, target: Path) -> None:
        """Make `target` a symlink to the backup file, if that exists. It is only read, so no copy is needed."""
        if (self.path / name).exists():
            target.symlink_to((self.path / name).absolute())

    def write(self, name: str, content: bytes) -> None:
        temporary = self.path / f".{name}.new"
        try:
            temporary.write_bytes(content)
            temporary.replace(self.path / name)
        except OSError as error:
            raise CommandFailed(f"{self.path / name} cannot be written: {error.strerror}") from error

    def segments(self) -> Mapping[str, int]:
        files = self._segment_files()
        return {name: files[name].lstat().st_size for name in _in_line(self.fork, files)}

    def _segment_files(self) -> dict[str, Path]:
        return {file.name: file for file in (self.path / CHANGES).rglob("*.age")}

    def fetch_segments(self, sizes: Mapping[str, int], directory: Path) -> None:
        for name, file in self._segment_files().items():
            if name in sizes:
                DirectoryPath(file.parent).fetch(name, directory / name)


@dataclass(frozen=True, slots=True)
class HostDirectory:
    """A directory on a host that holds backups, accessed over SSH. With `fork`, only those of that line are listed."""

    connection: Connection
    path: PurePosixPath = DIRECTORY
    fork: str | None = None

    @property
    def name(self) -> str:
        return f"{self.connection.name}:{self.path}"

    def forks(self) -> Sequence[str]:
        return parse_forks({*map(fork_of, self.names())})

    def of_line(self, fork: str) -> HostDirectory:
        return replace(self, fork=fork)

    def names(self) -> Sequence[str]:
        return _in_line(self.fork, self.connection.run(sh(t"ls -1 {self.path} 2>/dev/null || true")).text.split())

    def records(self) -> Mapping[str, str]:
        lines = self.connection.run(sh(t"cd {self.path} && grep -HEs '^[{{]' -- {RECORDS}")).text.splitlines()
        records = dict(line.partition(":")[::2] for line in lines)
        return {name: records[name] for name in _in_line(self.fork, records)}

    def fetch(self, name: str, target: Path) -> None:
        download(self.connection, self.path / name, target)

    def write(self, name: str, content: bytes) -> None:
        """Store a record, `ID.KIND.json`. The host's backup script, if installed, puts it beside every copy of `ID`."""
        backup_id, _, kind = name.removesuffix(".json").rpartition(".")
        note = sh(t"[ -x {SCRIPT} ] && {SCRIPT} note {backup_id} {kind}")
        if not self.connection.run(note, stdin=content, timeout=CHUNK_SECONDS).ok:
            self.connection.put(content, str(self.path / name))

    def segments(self) -> Mapping[str, int]:
        find = sh(t"find -H {self.path / CHANGES} -maxdepth 1 -name '*.age' -printf '%s %f\\n' 2>/dev/null || true")
        lines = (line.partition(" ") for line in self.connection.run(find).text.splitlines())
        sizes = {name: int(size) for size, _, name in lines if size.isdecimal()}
        return {name: sizes[name] for name in _in_line(self.fork, sizes)}

    def fetch_segments(self, sizes: Mapping[str, int], directory: Path) -> None:
        """Fetch many small files per command, as a tar archive, and large ones in chunks."""
        batches: dict[int, list[str]] = {}
        total = 0
        for name, size in sizes.items():
            if size > CHUNK // 2:
                HostDirectory(self.connection, self.path / CHANGES).fetch(name, directory / name)
            else:
                total += size + 4 * tarfile.BLOCKSIZE
                batches.setdefault(total // CHUNK, []).append(name)
        command = sh(t"tar --create --ignore-failed-read --directory={self.path / CHANGES} --files-from=-")
        for names in batches.values():
            done = self.connection.run(command, stdin="\n".join(names).encode(), timeout=CHUNK_SECONDS)
            with tarfile.open(fileobj=BytesIO(done.require("the recorded changes cannot be read").stdout)) as tar:
                for member in tar:
                    if member.name in sizes and (content := tar.extractfile(member)):
                        (directory / member.name).write_bytes(content.read())


def _in_line(fork: str | None, names: Iterable[str]) -> list[str]:
    """A host that was reset keeps the backups of its former line."""
    return [name for name in names if fork in (None, fork_of(name))]


@dataclass(frozen=True, slots=True)
class FetchedBackup:
    """A backup that was fetched to this machine."""

    listing: Listing
    source: Source
    directory: Path
    """Contains `ID.json` and `ID.tar.age`, unchanged from the source."""

    @property
    def where(self) -> str:
        """The name of the directory, host or target that the backup came from."""
        return self.source.name


def fetch_backup(source: Source, backup_id: str, directory: Path, emit: Sink) -> FetchedBackup:
    """Fetch a backup's two files into a local directory. Raises BackupUnusable."""
    emit(Note(f"{backup_id} from {source.name}"))
    for name in (f"{backup_id}.json", f"{backup_id}.tar.age"):
        (directory / name).unlink(missing_ok=True)
        source.fetch(name, directory / name)
    listing = read_listing(directory, backup_id)
    if listing.problem == NO_QUORUM:
        emit(Note(f"{backup_id} is stale, so its data may be older than its date: {NO_QUORUM}", level="warning"))
    return FetchedBackup(listing, source, directory)


@contextmanager
def open_sources(cluster: Cluster, origin: str | None, targets: Sequence[Source], emit: Sink) -> Iterator[list[Source]]:
    """Yield the location that `origin` names: a local directory, a host or a target. Default: hosts, then targets."""
    hosts = {host.name: host for host in cluster.etcd_members}
    if named := [target for target in targets if target.name == origin]:
        yield named
    elif origin is not None and origin not in hosts:
        yield [DirectoryPath(Path(origin).expanduser())]
    else:
        wanted = [hosts[origin]] if origin else list(hosts.values())
        with connect_reachable(cluster, wanted, strict=not targets) as (connections, failures):
            for failure in failures.values():
                emit(Note(f"cannot be queried for backups: {failure.message}", host=failure.host, level="warning"))
            yield [*(HostDirectory(connection) for connection in connections.values()), *targets]


def choose_backup(cluster: str, wanted: str, sources: Sequence[Source], emit: Sink) -> tuple[Source, str]:
    """Return the first source that has the requested backup, and the backup's ID. Raises BackupMissing.

    A backup that is requested by ID is found even if it is incomplete, so that a later check reports what is wrong.
    """
    queried = on_all({source.name: source for source in sources}, lambda _name, source: list_complete(source, emit))
    backups = [(source, name) for source in sources for name in queried[source.name]]
    if wanted == LATEST:
        times = {name: time for _, name in backups if (time := backup_time(cluster, name))}
        wanted = _latest(times, [source for source in sources if queried[source.name]], emit) if times else LATEST
    for source, name in backups:
        if name == wanted:
            return source, name
    if wanted != LATEST:
        for source in sources:
            if any(name in (f"{wanted}.json", f"{wanted}.tar.age") for name in source.names()):
                return source, wanted
    searched = ", ".join(source.name for source in sources) or "no host was reachable"
    available = ", ".join(sorted({name for _, name in backups})) or "no complete backup"
    raise BackupMissing(
        f"there is no backup {'of this cluster' if wanted == LATEST else wanted}",
        output=f"looked in: {searched}\nfound: {available}",
        hint=Advice("--from takes a directory, a host or a target; {} shows the available backups", "backup list")
        + f". Those that a reset has kept are in {KEPT_DATA}/RUN/backups on the hosts: copy that directory here",
    )


def _latest(times: Mapping[str, datetime], sources: Sequence[Source], emit: Sink) -> str:
    """Return the backup with the latest data. One whose ID.json cannot be read has only its date to go by."""
    points = {name: Point(time.timestamp(), 0, name, "", Origin("")) for name, time in times.items()}
    read = partial(list_copies, report=lambda fault: emit(Note(fault, level="warning")))
    for copies in on_all({source.name: source for source in sources}, lambda _name, source: read(source)).values():
        points |= {copy.id: copy.snapshot().point for copy in copies if copy.id in times}
    latest, newest = latest_first(points.values(), datetime.now(UTC).timestamp())[0], max(points.values())
    if newest.time > latest.time and newest.revision != latest.revision:
        why = "was taken without quorum" if newest.is_stale else f"has the revision {newest.revision}"
        emit(
            Note(f"{newest.name} is dated later, but {why}; {latest.name} has later data (revision {latest.revision})")
        )
    return latest.name


def list_copies(source: Source, report: Callable[[str], None]) -> Sequence[BackupCopy]:
    """Describe the backups by their records, without checking their files. A source that fails is reported."""
    try:
        return Location(records=dict(source.records())).copies()
    except BackupMissing:
        raise
    except KbootstrapError as error:
        report(f"{source.name}: {error.message}")
        return ()


def backup_time(cluster: str, backup_id: str) -> datetime | None:
    """The time in the ID of one of this cluster's backups; None for any other name."""
    match = re.fullmatch(rf"{re.escape(cluster)}-(\d{{8}}T\d{{6}}Z)-[a-z0-9-]+", backup_id)
    try:
        return datetime.fromisoformat(match[1]) if match else None
    except ValueError:
        return None


def list_complete(source: Source, emit: Sink) -> list[str]:
    """List the IDs of finished backups, recognized by `ID.json`, which is written last."""
    try:
        names = set(source.names())
    except BackupMissing:
        raise
    except KbootstrapError as error:
        emit(Note(f"{source.name}: {error.message}", level="warning"))
        return []
    backup_ids = (name.removesuffix(".tar.age") for name in names if name.endswith(".tar.age"))
    return sorted(backup_id for backup_id in backup_ids if f"{backup_id}.json" in names)
