"""The index files at the backup targets, which list the snapshots in each volume's restic repositories."""

import hashlib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated

from pydantic import AwareDatetime, Base64Bytes, BaseModel, Field, ValidationError

from kbootstrap.agent.volumes.config import REPOSITORY_NAME
from kbootstrap.backups.archives.age import decrypt
from kbootstrap.backups.archives.errors import BackupDamaged, BackupUnusable
from kbootstrap.grouping import grouped
from kbootstrap.private import private_dir


class Snapshot(BaseModel, frozen=True):
    """A complete restic snapshot of a volume. `size` is as restic printed it."""

    id: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
    time: AwareDatetime
    size: Annotated[str, Field(pattern=r"^[\w. ]*$")]
    run: AwareDatetime | None = None
    """When the host's run started. Earlier releases did not record it."""
    instant: bool = False
    """Whether all its files are of one instant. Otherwise it is a live copy, like all of earlier releases."""


class RepositoryIndex(BaseModel, frozen=True):
    """An index file of a repository that `host` writes. `password` is encrypted with age. Any node can write one."""

    repository: Annotated[str, Field(pattern=REPOSITORY_NAME)]
    host: Annotated[str, Field(pattern=r"^[\w.-]+$")]
    password: Base64Bytes
    snapshots: tuple[Snapshot, ...]
    cluster_uid: str = ""
    damaged: bool = False


@dataclass(frozen=True, slots=True)
class Repository:
    """A restic repository with all its index files. They add up, so that a new file cannot hide a backup."""

    name: str
    indexes: tuple[RepositoryIndex, ...] = field(repr=False)

    @property
    def volume(self) -> str:
        return self.name.rpartition(".")[0]

    @property
    def snapshots(self) -> list[Snapshot]:
        return [snapshot for index in self.indexes for snapshot in index.snapshots]

    @property
    def is_damaged(self) -> bool:
        return any(index.damaged for index in self.indexes)

    def password(self, identity: Path) -> bytes:
        """Decrypt the password. Raises WrongKey or BackupDamaged."""
        failure: BackupUnusable = BackupDamaged(f"{self.name}.json has the password of another repository")
        with private_dir() as directory:
            encrypted, plain = directory / f"{self.name}.json", directory / "password"
            for index in self.indexes:
                encrypted.write_bytes(index.password)
                try:
                    decrypt(encrypted, plain, identity)
                except BackupUnusable as error:
                    failure = error
                    continue
                if hashlib.sha256(password := plain.read_bytes()).hexdigest().startswith(self.name.rpartition(".")[2]):
                    return password
        raise failure


def parse_indexes(text: str) -> tuple[list[Repository], bool]:
    """Parse index files, one on each line. Return their repositories, and whether all files were valid."""
    indexes, valid = [], True
    for line in filter(None, text.splitlines()):
        try:
            indexes.append(RepositoryIndex.model_validate_json(line))
        except ValidationError:
            valid = False
    return [
        Repository(name, tuple(own)) for name, own in grouped(indexes, lambda index: index.repository).items()
    ], valid
