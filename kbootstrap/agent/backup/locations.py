"""The places that hold backups: the host's directory, and the targets."""

from __future__ import annotations

import os
import time
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from kbootstrap.agent.backup.config import CACHE, QUEUES, Config
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.batch import explained
from kbootstrap.agent.files import chunks, content, digest, store
from kbootstrap.agent.programs import TIMED_OUT, ProgramError
from kbootstrap.agent.storage.names import CHANGES, DAMAGED, LOCAL, directories_from, segment_path
from kbootstrap.agent.storage.rclone import Rclone, responsive_first
from kbootstrap.agent.system import Failure, write

MISMATCH = "differs from the original"
_DOWNLOAD_AND_HASH = ("hashsum", "sha256", "--download")
L = TypeVar("L", bound="Location")


class Mismatch(Failure):
    """An uploaded file does not have the expected digest."""


class Location(ABC):
    """The backups at one place. Methods raise Failure or OSError."""

    name: str
    records: Path
    """The directory with its JSON files, as of the last call of `sizes`."""
    is_append_only = False

    @abstractmethod
    def sizes(self) -> dict[str, int]:
        """Return the sizes of the cluster's files by name, without the changes."""

    @abstractmethod
    def segments(self) -> list[str]:
        """Return the names of the files in the directory of changes."""

    @abstractmethod
    def digest(self, name: str) -> str:
        """Read a file, and return its SHA-256."""

    @abstractmethod
    def segment_digests(self, names: Sequence[str]) -> dict[str, str]:
        """Return the SHA-256 of those segments that still exist, by their paths in the directory of changes."""

    @abstractmethod
    def put(self, name: str, data: bytes) -> None:
        """Store the record of a check, or a marker."""

    @abstractmethod
    def delete(self, names: Sequence[str]) -> None:
        """Delete files of snapshots."""

    @abstractmethod
    def delete_segments(self, names: Sequence[str]) -> None:
        """Delete segments and their markers."""


class Local(Location):
    """The host's own backups."""

    name = LOCAL

    def __init__(self, config: Config) -> None:
        self._config, self.records, self._changes = config, config.path(), config.path(CHANGES)

    def sizes(self) -> dict[str, int]:
        files = self.records.glob(f"{self._config.cluster}-*")
        return {file.name: file.stat().st_size for file in files if file.exists()}

    def segments(self) -> list[str]:
        return os.listdir(self._changes) if self._changes.exists() else []

    def digest(self, name: str) -> str:
        return digest(chunks(self.records / name))

    def segment_digests(self, names: Sequence[str]) -> dict[str, str]:
        return {name: self.digest(f"{CHANGES}/{name}") for name in names if (self._changes / name).exists()}

    def put(self, name: str, data: bytes) -> None:
        store(self.records / name, data)

    def delete(self, names: Sequence[str]) -> None:
        with explained(f"{self.records} cannot be pruned"):
            for name in names:
                (self.records / name).unlink(missing_ok=True)

    def delete_segments(self, names: Sequence[str]) -> None:
        config, state, missed = self._config, State(self._config), []
        for queue in config.path(QUEUES).glob("*"):
            if queued := [file for name in names if (file := queue / segment_path(name)).exists()]:
                state.require_snapshot(queue.name)
                missed.append(queue.name)
                for file in queued:
                    file.unlink(missing_ok=True)
        self.delete([f"{CHANGES}/{name}" for name in names])
        for target in missed:  # only now is there space to write
            state.record_gap(f"changes were deleted from {config.host} before they reached the target {target}")


class Target(Location):
    """A target, and the host's cache of its listing. `work` is a private directory."""

    def __init__(self, config: Config, name: str, work: Path) -> None:
        self.name, self.records, self.rclone = name, config.path(CACHE, name), Rclone(config.targets[name], work)
        self.is_append_only, self.path = self.rclone.is_append_only, self.rclone.path
        self._cluster, self._work, self.changes = config.cluster, work, f"{self.path}/{CHANGES}/"

    def sizes(self) -> dict[str, int]:
        cached, pattern = self.records / ".sizes", f"/{self._cluster}-*"
        with explained(f"{self.name} cannot be read"):
            self.records.mkdir(parents=True, exist_ok=True)
            rows = self.rclone.lsf(
                self.path, "--files-only", "--format", "sp", "--separator", " ", "--include", pattern
            )
            if rows is None:
                for file in self.records.glob("*.json"):
                    file.unlink()
                if self.rclone.lacks_bucket():
                    raise Failure("its bucket is gone")
                if content(cached):
                    raise Failure("its backup directory is gone")
            sizes = {name: int(size) for size, _, name in (row.partition(" ") for row in rows or ())}
            if rows is not None:
                sizes.update(self.rclone.look_up(f"{self.path}/", self._unlisted(sizes)))
                self._download_records(pattern, sizes)
            for file in self.records.glob("*.json"):
                if file.name not in sizes:  # another host has just added it, so its archive would seem to be missing
                    file.unlink()
            write(str(cached), "".join(f"{size} {name}\n" for name, size in sizes.items()))
        return sizes

    def _unlisted(self, listed: Collection[str]) -> list[str]:
        """Return the other files that the listed backups may have. Without one, a good backup could be deleted."""
        suffixes = ("json", "tar.age", *(() if self.is_append_only else ("verified.json", "rehearsed.json")))
        names = {f"{name.partition('.')[0]}.{suffix}" for name in listed for suffix in suffixes}
        return sorted(names.difference(listed))

    def _download_records(self, pattern: str, names: Collection[str]) -> None:
        """Update the cached JSON files. Comparing times takes a request each, and append-only files never change."""
        comparison = ("--size-only",) if self.is_append_only else ()
        self.rclone.call("sync", *comparison, "--include", f"{pattern}.json", f"{self.path}/", self.records)
        omitted = [name for name in names if name.endswith(".json") and not (self.records / name).exists()]
        self.rclone.call("copy", "--no-traverse", f"{self.path}/", self.records, files=omitted)

    def segments(self, directory: str = "", *filters: str) -> list[str]:
        with explained(f"the changes at {self.name} cannot be listed"):
            paths = self.rclone.lsf(self.changes + directory, "--files-only", "--recursive", *filters)
        return [path.rpartition("/")[2] for path in paths or ()]

    def segments_from(self, milliseconds: int) -> list[str]:
        """Return the names of the files of changes from about a time on, without entering earlier directories."""
        filters = ("--include", "/*", "--include", f"/{directories_from(milliseconds)}/*") if milliseconds else ()
        return self.segments("", *filters)

    def digest(self, name: str) -> str:
        return self.rclone.call(*_DOWNLOAD_AND_HASH, f"{self.path}/{name}").partition(" ")[0]

    def segment_digests(self, names: Sequence[str]) -> dict[str, str]:
        output = self.rclone.call(*_DOWNLOAD_AND_HASH, "--no-traverse", self.changes, files=[*map(segment_path, names)])
        return {path: sha256 for sha256, _, path in (line.partition("  ") for line in output.splitlines())}

    def send(self, file: Path, name: str, sha256: str) -> None:
        """Upload a file, and read it back. Raises Mismatch unless it has this digest then."""
        try:  # rclone's own comparison would hash both files once more, with MD5
            self.rclone.write("copyto", "--ignore-times", "--ignore-checksum", file, f"{self.path}/{name}")
        except ProgramError as error:  # without the bucket, a server may only close the connection
            is_gone = error.code != TIMED_OUT and self.rclone.lacks_bucket()
            raise Failure(f"cannot be written: {'its bucket is gone' if is_gone else error}") from error
        with explained("cannot be read back"):
            uploaded = self.digest(name)
        if uploaded != sha256:
            raise Mismatch(f"the uploaded copy of {name} {MISMATCH}")

    def put(self, name: str, data: bytes) -> None:
        is_record, file = not name.endswith(DAMAGED), self._work / "record"
        if is_record and self.is_append_only:
            name = f"{name.removesuffix('.json')}.{time.time_ns() // 1000}.json"
        file.write_bytes(data)
        self.send(file, name, digest([data]))
        if is_record:
            file.replace(self.records / name)

    def delete(self, names: Sequence[str]) -> None:
        try:
            self.rclone.call("delete", f"{self.path}/", files=names)
        except ProgramError as error:
            remedy = "if it denies deletes, set its `append_only: true`"
            raise Failure(f"{self.name} cannot be pruned: {error}; {remedy}") from error

    def delete_segments(self, names: Sequence[str]) -> None:
        if names:
            self.delete([f"{CHANGES}/{segment_path(name)}" for name in names])
            with suppress(ProgramError):
                self.rclone.call("rmdirs", "--leave-root", self.changes)


def responsive_order(locations: Sequence[L]) -> Iterator[L]:
    """Yield the host's own location, and then the targets as they respond."""
    targets = {location.name: location for location in locations if isinstance(location, Target)}
    yield from (location for location in locations if location.name not in targets)
    yield from map(targets.__getitem__, responsive_first([target.rclone for target in targets.values()]))
