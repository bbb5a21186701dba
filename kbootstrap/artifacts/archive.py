"""Extracts single files from tar, zip and bzip2 files, and writes reproducible tar archives."""

import bz2
import io
import shutil
import tarfile
import zipfile
import zlib
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import IO

from kbootstrap.errors import ArtifactError

_ZIP_MAGIC = b"PK\x03\x04"
_BZIP2_MAGIC = b"BZh"


def extract(archive: Path, members: Mapping[str, str], target: Path) -> dict[str, Path]:
    """Extract `members` (name to path in the archive) as regular files into `target` and return their paths.

    Only contents are extracted: no paths, modes, links or owners. Raises ArtifactError if the
    archive is damaged or a member is missing.
    """
    wanted = {PurePosixPath(path): name for name, path in members.items()}
    written = {}
    try:
        for path, content in _files(archive):
            if name := wanted.get(PurePosixPath(path)):
                written[name] = target / name
                with written[name].open("wb") as file:
                    shutil.copyfileobj(content, file)
    except (tarfile.TarError, zipfile.BadZipFile, zlib.error, EOFError) as error:
        raise ArtifactError(f"{archive.name} is a damaged archive: {error}") from error
    if missing := members.keys() - written.keys():
        raise ArtifactError(f"{archive.name} does not contain {', '.join(sorted(missing))}")
    return written


def _files(archive: Path) -> Iterator[tuple[str, IO[bytes]]]:
    """Yield the path and the content of each regular file in an archive. A bzip2 file has one, with the path `.`."""
    with archive.open("rb") as file:
        magic = file.read(len(_ZIP_MAGIC))
    if magic.startswith(_BZIP2_MAGIC):
        with bz2.open(archive) as content:
            yield ".", content
        return
    if magic == _ZIP_MAGIC:
        with zipfile.ZipFile(archive) as zipped:
            yield from ((entry.filename, zipped.open(entry)) for entry in zipped.infolist() if not entry.is_dir())
        return
    with tarfile.open(archive) as tar:
        yield from ((member.name, data) for member in tar if member.isfile() and (data := tar.extractfile(member)))


def add_member(archive: tarfile.TarFile, name: str, content: bytes | Path, mode: int = 0o644) -> None:
    """Add bytes or a file's content to an archive, without owner or timestamp."""
    with content.open("rb") if isinstance(content, Path) else io.BytesIO(content) as file:
        member = tarfile.TarInfo(name)
        member.size, member.mode = content.stat().st_size if isinstance(content, Path) else len(content), mode
        archive.addfile(member, file)
