"""The content-addressed store of artifacts on the control machine, and its index, which is replaced atomically."""

import hashlib
import json
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import NamedTemporaryFile, mkdtemp

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.store.locks import locked
from kbootstrap.errors import ArtifactError
from kbootstrap.formats import from_value, to_value

_FORMAT = 1
_LOCK_DEADLINE = 30.0
"""Seconds to wait for another process that is writing the index, which takes milliseconds."""


_MODES = {**dict.fromkeys(ArtifactKind, 0o444), ArtifactKind.BINARY: 0o555}


@dataclass(frozen=True, slots=True)
class Entry:
    """A file in the cache.

    `size` (bytes) and `mtime_ns` were recorded when the digest was last verified. `made_from` is a human-readable
    description of the file's origin.
    """

    name: str
    version: str
    kind: str
    sha256: str
    size: int
    mtime_ns: int
    reference: str | None = None
    made_from: str = ""


class Index:
    """Cache entries by key; a key identifies the inputs that determine a file's content."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def read(self) -> dict[str, Entry]:
        """Read all entries. An index that is missing, damaged or in another format counts as empty."""
        with suppress(FileNotFoundError, ValueError, TypeError, KeyError):
            stored = json.loads(self._path.read_bytes())
            if stored["format"] == _FORMAT:
                return {key: from_value(Entry, fields) for key, fields in stored["entries"].items()}
        return {}

    @contextmanager
    def change(self) -> Iterator[dict[str, Entry]]:
        """Yield the entries to modify in place, and write them if the block ends without an error."""
        with locked(self._path.with_suffix(".lock"), _LOCK_DEADLINE):
            entries = self.read()
            yield entries
            with NamedTemporaryFile("w", dir=self._path.parent, prefix="index.", delete=False) as file:
                json.dump({"format": _FORMAT, "entries": to_value(entries)}, file, indent=1)
                file.flush()
                os.fsync(file.fileno())
            Path(file.name).replace(self._path)


@dataclass(frozen=True, slots=True)
class CachedFile:
    """A cached file with its key; `valid` is whether it is unchanged since it was added."""

    key: str
    artifact: Artifact
    made_from: str
    valid: bool


class Cache:
    """Files stored by SHA-256 under `root`, with an index that describes them.

    A file gets its final name only when it is complete, so an interrupted process leaves no partial file. An indexed
    file is trusted while its size and modification time are unchanged.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self._objects = root / "sha256"
        self._index = Index(root / "index.json")

    def find(self, wanted: Mapping[ArtifactRef, Iterable[str]]) -> dict[ArtifactRef, Artifact]:
        """Look up the wanted artifacts, trying each one's keys in order.

        A file whose size or modification time has changed is hashed again, and removed if it is damaged.
        """
        entries = self._index.read()
        artifacts = {}
        for ref, keys in wanted.items():
            usable = (entries[key] for key in keys if key in entries and self._is_intact(key, entries[key]))
            if entry := next(usable, None):
                artifacts[ref] = self._artifact(entry)
        return artifacts

    def find_digest(self, ref: ArtifactRef, sha256: str) -> Artifact | None:
        """Look up a file by its content, wherever it came from."""
        keys = [key for key, entry in self._index.read().items() if entry.sha256 == sha256]
        artifact = self.find({ref: keys}).get(ref)
        return artifact and replace(artifact, ref=ref)

    def path_of(self, sha256: str) -> Path:
        """The path that the file with this digest has, if it is cached."""
        return self._objects / sha256

    def add(
        self,
        key: str,
        ref: ArtifactRef,
        file: Path,
        *,
        reference: str | None = None,
        made_from: str = "",
        more_keys: Iterable[str] = (),
    ) -> Artifact:
        """Move a complete file, which must be on the cache's file system, into the cache."""
        sha256 = sha256_of(file)
        self._objects.mkdir(parents=True, exist_ok=True)
        file.chmod(_MODES[ref.kind])
        with file.open("rb") as content:
            os.fsync(content.fileno())
        path = self._objects / sha256
        file.replace(path)
        stat = path.stat()
        entry = Entry(ref.name, ref.version, ref.kind, sha256, stat.st_size, stat.st_mtime_ns, reference, made_from)
        with self._index.change() as entries:
            entries.update(dict.fromkeys((key, *more_keys), entry))
        return self._artifact(entry)

    def discard(self, sha256: str) -> None:
        """Remove a file, e.g. one that arrived on a host with the wrong digest; it is fetched again when needed."""
        with self._index.change() as entries:
            for key in [key for key, entry in entries.items() if entry.sha256 == sha256]:
                del entries[key]
            (self._objects / sha256).unlink(missing_ok=True)

    def verify(self, watch: Callable[[Artifact], None] = lambda _artifact: None) -> list[CachedFile]:
        """Hash every file again and remove the damaged ones; `watch` is called before each file."""
        results = []
        for key, entry in {entry.sha256: (key, entry) for key, entry in self._index.read().items()}.values():
            artifact = self._artifact(entry)
            watch(artifact)
            sound = artifact.path.exists() and sha256_of(artifact.path) == entry.sha256
            if not sound:
                self.discard(entry.sha256)
            results.append(CachedFile(key, artifact, entry.made_from, sound))
        return results

    def contents(self) -> list[CachedFile]:
        """List the files in the cache, one entry per key, without verifying their digests."""
        entries = self._index.read().items()
        return [
            CachedFile(key, self._artifact(entry), entry.made_from, self._unchanged(entry)) for key, entry in entries
        ]

    @contextmanager
    def work_directory(self, name: str, deadline: float, waiting: Callable[[], None]) -> Iterator[Path]:
        """Provide an empty directory on the cache's file system, for one process at a time per `name`.

        Directories left by killed processes are removed first. `waiting` is called repeatedly while another process
        holds the lock; `deadline` is the timeout for that wait, in seconds.
        """
        with locked(self.root / "locks" / name, deadline, waiting):
            parent = self.root / "work"
            parent.mkdir(parents=True, exist_ok=True)
            for leftover in parent.glob(f"{name}~*"):
                shutil.rmtree(leftover, ignore_errors=True)
            directory = Path(mkdtemp(dir=parent, prefix=f"{name}~"))
            try:
                yield directory
            finally:
                shutil.rmtree(directory, ignore_errors=True)

    def _unchanged(self, entry: Entry) -> bool:
        try:
            stat = (self._objects / entry.sha256).stat()
        except FileNotFoundError:
            return False
        return (stat.st_size, stat.st_mtime_ns) == (entry.size, entry.mtime_ns)

    def _is_intact(self, key: str, entry: Entry) -> bool:
        """Whether a file matches its digest. One that was touched is hashed again, and the index is updated."""
        if self._unchanged(entry):
            return True
        path = self._objects / entry.sha256
        if not path.exists() or sha256_of(path) != entry.sha256:
            self.discard(entry.sha256)
            return False
        stat = path.stat()
        with self._index.change() as entries:
            entries[key] = replace(entry, size=stat.st_size, mtime_ns=stat.st_mtime_ns)
        return True

    def _artifact(self, entry: Entry) -> Artifact:
        ref = ArtifactRef(entry.name, entry.version, ArtifactKind(entry.kind))
        return Artifact(ref, entry.sha256, entry.size, self.path_of(entry.sha256), entry.reference, entry.made_from)


def default_cache() -> Cache:
    """The user's cache: `kbootstrap/artifacts` in XDG_CACHE_HOME, or in `~/.cache`."""
    base = os.environ.get("XDG_CACHE_HOME")
    return Cache((Path(base) if base else Path.home() / ".cache") / "kbootstrap" / "artifacts")


def sha256_of(path: Path) -> str:
    """A file's SHA-256 in hex; raises ArtifactError if it cannot be read."""
    try:
        with path.open("rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        raise ArtifactError(f"cannot read {path}: {error.strerror}") from error


def bundled_key(name: str, version: str, arch: str) -> str:
    """The cache key of a binary or image loaded from a bundle. It does not depend on the catalog's build recipe."""
    return f"bundle {name} {version} {arch}"
