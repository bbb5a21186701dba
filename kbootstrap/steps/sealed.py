"""A step that gives a host files that it must pass on, but not read."""

import hashlib
import io
import tarfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any

import pyrage  # type: ignore[import-untyped]

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.shell import joined
from kbootstrap.steps.step import Change, Paths, fingerprint, write_file


@dataclass(frozen=True, slots=True)
class SealedArchive:
    """A tar archive that is encrypted with age. Encryption is randomized, so `stamp` has the digests to compare."""

    path: PurePosixPath
    stamp: PurePosixPath
    members: Mapping[str, bytes] = field(repr=False)
    recipients: Sequence[str]

    def needs(self) -> Sequence[Fact[Any]]:
        return PathState(self.path), PathState(self.stamp)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if facts[PathState(self.stamp)].content == self._digests(facts[PathState(self.path)].content or b""):
            return None
        content = seal(self.members, self.recipients)
        files = {self.path: content, self.stamp: self._digests(content)}
        script = joined(write_file(path, text, 0o600, "root", "root") for path, text in files.items())
        return Change(f"write {self.path}", script, fingerprint("sealed", str(self.path), *self.recipients))

    def _digests(self, encrypted: bytes) -> bytes:
        """Return a line for the plaintext and its recipients, which is the same on all hosts, and one for the file."""
        parts = (repr((sorted(self.members.items()), sorted(self.recipients))).encode(), encrypted)
        return "".join(f"{hashlib.sha256(part).hexdigest()}\n" for part in parts).encode()


def seal(members: Mapping[str, bytes], recipients: Sequence[str]) -> bytes:
    """Return a tar archive of files by name, encrypted for age public keys."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in members.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o600
            archive.addfile(entry, io.BytesIO(content))
    return bytes(pyrage.encrypt(buffer.getvalue(), [*map(pyrage.x25519.Recipient.from_str, recipients)]))
