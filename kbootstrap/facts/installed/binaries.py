"""Large files copied to a host, checked without rereading them: by size, mtime and the digest recorded on copying."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Self

from kbootstrap.facts.fact import Fact
from kbootstrap.shell import Script, sh


@dataclass(frozen=True, slots=True)
class DeliveredFile:
    """A large file copied to a host; `sha256` is None if it is missing or was modified since its digest was checked."""

    sha256: str | None
    mode: int = 0


NOT_DELIVERED = DeliveredFile(None)


def checksum_path(path: PurePosixPath) -> PurePosixPath:
    """Return the path of the hidden file next to `path` that records its SHA-256, size and mtime."""
    return path.with_name(f".{path.name}.sha256")


@dataclass(frozen=True, slots=True)
class DeliveredState(Fact[DeliveredFile]):
    """The recorded digest and the mode of the large file that kbootstrap copied to `path`."""

    path: PurePosixPath

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        names = [fact.path for fact in facts]
        notes = [checksum_path(fact.path) for fact in facts]
        return sh(t"stat -c 'file %n %a %s %Y' {names}\ngrep -H '' {notes} /dev/null")

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, DeliveredFile]:
        files: dict[str, list[str]] = {}
        notes: dict[str, list[str]] = {}
        for line in output.decode(errors="replace").splitlines():
            if line.startswith("file "):
                name, *stat = line.removeprefix("file ").rsplit(" ", 3)
                files[name] = stat
            else:
                name, _, note = line.partition(":")
                notes[name] = note.split(" ")
        delivered = dict.fromkeys(facts, NOT_DELIVERED)
        for fact in facts:
            if stat := files.get(str(fact.path), []):
                mode, size, mtime = stat
                sha256, *recorded = notes.get(str(checksum_path(fact.path)), [""])
                delivered[fact] = DeliveredFile(sha256 if recorded == [size, mtime] else None, int(mode, 8))
        return delivered
