"""A cache of the databases that were replayed last, so that further commands on the same moment need no replay.

An entry is encrypted with AES-GCM, under a key that is derived from the backups' private key and from what was
replayed. age would not do: whoever knows the public key could plant an entry.
"""

import hashlib
import os
import struct
import time
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from tempfile import NamedTemporaryFile

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.backups.archives.changes import Changes

MAX_ENTRIES = 3
MAX_SECONDS = 86_400
_NONCE_BYTES, _TAG_BYTES, _CHUNK = 12, 16, 2**20
_POSITION = struct.Struct("!qd")
"""The revision and its Unix time. An entry has the tag and the nonce, and then this and the database, encrypted."""


@dataclass(frozen=True, slots=True)
class CacheEntry:
    """The place of one moment in the cache. A cache that cannot be read or written only costs time."""

    key: bytes = field(repr=False)

    @property
    def path(self) -> Path:
        return default_cache().root.with_name("replays") / hashlib.sha256(self.key).hexdigest()

    def load(self, database: Path) -> Changes | None:
        """Decrypt the entry to `database`, and return its revision and time; None if it is absent or was altered."""
        try:
            _evict(self.path.parent, MAX_ENTRIES)
            with self.path.open("rb") as source, database.open("wb") as target:
                tag, nonce = source.read(_TAG_BYTES), source.read(_NONCE_BYTES)
                cipher = Cipher(algorithms.AES(self.key), modes.GCM(nonce, tag)).decryptor()
                position = cipher.update(source.read(_POSITION.size))
                while chunk := source.read(_CHUNK):
                    target.write(cipher.update(chunk))
                cipher.finalize()
        except OSError, ValueError, InvalidTag:
            database.unlink(missing_ok=True)
            return None
        revision, seconds = _POSITION.unpack(position)
        return Changes(revision, datetime.fromtimestamp(seconds, UTC))

    def store(self, database: Path, changes: Changes) -> None:
        """Encrypt a replayed database into the entry, in place of the oldest one."""
        directory, nonce = self.path.parent, os.urandom(_NONCE_BYTES)
        cipher = Cipher(algorithms.AES(self.key), modes.GCM(nonce)).encryptor()
        with suppress(OSError):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.path.unlink(missing_ok=True)
            _evict(directory, MAX_ENTRIES - 1)
            with database.open("rb") as source, NamedTemporaryFile(dir=directory) as target:
                target.seek(_TAG_BYTES)
                target.write(nonce + cipher.update(_POSITION.pack(changes.revision, changes.at.timestamp())))
                while chunk := source.read(_CHUNK):
                    target.write(cipher.update(chunk))
                cipher.finalize()
                target.seek(0)
                target.write(cipher.tag)
                target.flush()
                self.path.hardlink_to(target.name)


def _evict(directory: Path, kept: int) -> None:
    files = sorted(((file.stat().st_mtime, file) for file in directory.iterdir()), reverse=True)
    for number, (modified, file) in enumerate(files):
        if number >= kept or time.time() - modified > MAX_SECONDS:
            file.unlink(missing_ok=True)
