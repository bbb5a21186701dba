"""Reads a bundle's manifest, verifies its files and loads them into the cache."""

import gzip
import hashlib
import shutil
import tarfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import IO

from pydantic import ValidationError

from kbootstrap.artifacts.artifact import Architecture, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.bundles.contents import FORMAT, BundleItem, BundleManifest
from kbootstrap.artifacts.bundles.writing import COMPRESSED_KINDS, MANIFEST_NAME, SIGNATURE
from kbootstrap.artifacts.deb.repositories import PACKAGES
from kbootstrap.artifacts.http.failures import translate_os_errors
from kbootstrap.artifacts.store.cache import Cache, bundled_key
from kbootstrap.errors import ArtifactError, InvalidInput
from kbootstrap.events import Progress, Sink

_BLOCK = 512
"""The tar block size in bytes: the size of a header, and the unit that content is padded to."""
_MAX_MANIFEST_BYTES = 64 << 20
"""Bytes. A thousand files take half a megabyte."""
_LOCK_SECONDS = 600.0
"""Timeout for waiting on another process that is loading a bundle."""
_COPY_HINT = "copy it again from the machine that created the bundle"


@dataclass(frozen=True)
class Bundle:
    """A bundle whose manifest has been read; its files are not verified yet."""

    path: Path
    manifest_bytes: bytes = field(repr=False)
    signature: bytes | None = field(repr=False)
    contents: BundleManifest = field(repr=False)

    @cached_property
    def digest(self) -> str:
        """The SHA-256 of the manifest, which identifies the bundle."""
        return hashlib.sha256(self.manifest_bytes).hexdigest()

    def check(self, emit: Sink) -> None:
        """Verify every file against its digest. Raises ArtifactError for the first mismatch."""
        for _ in self._open_files(lambda _item: True, emit):
            pass

    def _bundled_keys(self, item: BundleItem) -> set[tuple[str, str]]:
        """Return `{(bundled_key, SHA-256)}` to cache a bundle item that was built from source; else an empty set."""
        is_built = any(key.startswith("build ") for key in item.keys)
        key = bundled_key(item.name, item.version, item.arch or Architecture.AMD64)
        return {(key, item.sha256)} if is_built else set()

    def load(self, cache: Cache, emit: Sink) -> None:
        """Copy the bundle's artifacts into the cache, skipping those already there. Raises ArtifactError."""
        known = {(stored.key, stored.artifact.sha256) for stored in cache.contents() if stored.valid}
        missing = {
            item for item in self.contents.items if not known.issuperset((key, item.sha256) for key in item.keys)
        }
        if left_out := sorted(item.subject for item in missing if item.packed is None):
            raise ArtifactError(
                f"{self.path} is an incremental bundle, and this machine lacks files from the earlier one: "
                f"{', '.join(left_out)}",
                hint="load the earlier bundle first: `kbootstrap bundle load FILE`",
            )
        missing |= {item for item in self.contents.items if item.packed and self._bundled_keys(item) - known}
        documents = {item for item in self.contents.items if item.path.endswith(PACKAGES)}
        directory = cache.root / "bundles" / self.digest
        missing |= {item for item in documents if not (directory / item.path).is_file()}
        if not missing:
            return
        waiting = Progress(f"loading {self.path.name}", 0, None, "steps", activity="waiting")
        with (
            translate_os_errors(self.path.name, cache.root),
            cache.work_directory("bundle", _LOCK_SECONDS, lambda: emit(waiting)) as work,
        ):
            for item, content in self._open_files(missing.__contains__, emit):
                file = work / item.sha256
                with file.open("wb") as written:
                    shutil.copyfileobj(content, written, 1 << 20)
                if item.keys:
                    key, *more = (*item.keys, *(bundled for bundled, _ in self._bundled_keys(item)))
                    ref = ArtifactRef(item.name, item.version, ArtifactKind(item.kind))
                    cache.add(key, ref, file, reference=item.reference, made_from=item.made_from, more_keys=more)
                else:
                    (directory / item.path).parent.mkdir(parents=True, exist_ok=True)
                    file.replace(directory / item.path)

    def _open_files(
        self, wanted: Callable[[BundleItem], bool], emit: Sink
    ) -> Iterator[tuple[BundleItem, _HashingReader]]:
        """Yield the wanted files in turn, verifying each one's digest before the next. Raises ArtifactError."""
        items = {item.path: item for item in self.contents.items if item.packed is not None and wanted(item)}
        total, done = sum(item.size for item in items.values()), 0
        with _translate_read_errors(self.path), tarfile.open(self.path, "r:") as archive:
            for member in archive:
                item = items.pop(member.name, None)
                packed = archive.extractfile(member) if item else None
                if item is None or packed is None:
                    continue
                with gzip.open(packed) if item.kind in COMPRESSED_KINDS else packed as content:
                    hashed = _HashingReader(content, self.path, item)
                    yield item, hashed
                    if hashed.finish() != item.sha256:
                        raise _damaged(self.path, f"{item.path} does not match its digest")
                done += item.size
                emit(Progress(f"reading {self.path.name}", done, total))
        if items:
            raise _damaged(self.path, f"it lacks {', '.join(items)}")


class _HashingReader:
    """A file of a bundle that is hashed while it is read."""

    def __init__(self, content: IO[bytes] | gzip.GzipFile, bundle: Path, item: BundleItem) -> None:
        self._content, self._bundle, self._item = content, bundle, item
        self._digest = hashlib.sha256()

    def read(self, size: int = -1) -> bytes:
        # Translated here: the caller writes to the cache, and would blame an OSError on that.
        with _translate_read_errors(self._bundle, self._item.path):
            chunk = self._content.read(size)
        self._digest.update(chunk)
        return chunk

    def finish(self) -> str:
        """Read the rest of the file and return the digest of all of it."""
        while self.read(1 << 20):
            pass
        return self._digest.hexdigest()


def open_bundle(path: Path) -> Bundle:
    """Read a bundle's manifest. Raises InvalidInput, and ArtifactError if the bundle is damaged."""
    if not path.is_file():
        raise InvalidInput(f"there is no bundle {path}")
    with _translate_read_errors(path):
        listing, signature = _read_manifest(path)
    try:
        contents = BundleManifest.model_validate_json(listing)
    except ValidationError as error:
        raise ArtifactError(
            f"the bundle {path} has a damaged list of contents: {error.errors()[0]['msg']}", hint=_COPY_HINT
        ) from error
    if contents.format != FORMAT:
        raise InvalidInput(
            f"{path} has format {contents.format}, and this kbootstrap reads format {FORMAT}",
            hint=f"install the version that created it, {contents.made_by}: it is in the bundle",
        )
    # Detect a truncated bundle by its size, before reading any file.
    sizes = [len(listing), *(item.packed for item in contents.items if item.packed is not None)]
    least = sum(_BLOCK + -(-size // _BLOCK) * _BLOCK for size in sizes)
    if (size := path.stat().st_size) < least:
        raise ArtifactError(f"{path} is truncated: it has {size:,} bytes of at least {least:,}", hint=_COPY_HINT)
    return Bundle(path, listing, signature, contents)


def _read_manifest(path: Path) -> tuple[bytes, bytes | None]:
    """Return a bundle's raw manifest and its signature, which is None for an unsigned bundle."""
    not_a_bundle = InvalidInput(f"{path} is not a bundle", hint="create one with `kbootstrap bundle create`")
    try:
        with tarfile.open(path, "r:") as archive:
            first = archive.next()
            if first is None or first.name != MANIFEST_NAME or first.size > _MAX_MANIFEST_BYTES:
                raise not_a_bundle
            listing = archive.extractfile(first)
            second = archive.next()
            signature = archive.extractfile(second) if second and second.name == SIGNATURE else None
            return listing.read() if listing else b"", signature.read() if signature else None
    except tarfile.ReadError as error:
        with path.open("rb") as file:
            starts_like_bundle = file.read(len(MANIFEST_NAME)) == MANIFEST_NAME.encode()
        if starts_like_bundle:
            raise ArtifactError(f"{path} is truncated or damaged: {error}", hint=_COPY_HINT) from error
        raise not_a_bundle from error


@contextmanager
def _translate_read_errors(path: Path, member: str = "the archive") -> Iterator[None]:
    """Turn errors in reading a bundle, or one `member` of it, into ArtifactError."""
    try:
        yield
    except (tarfile.TarError, EOFError, gzip.BadGzipFile, zlib.error) as error:
        raise _damaged(path, f"{member} cannot be unpacked ({error})") from error
    except OSError as error:
        raise ArtifactError(f"{path} cannot be read: {error.strerror or error}", hint=_COPY_HINT) from error


def _damaged(path: Path, detail: str) -> ArtifactError:
    return ArtifactError(f"the bundle {path} is damaged: {detail}", hint=_COPY_HINT)
