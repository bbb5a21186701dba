"""Backup metadata: `manifest.json` in the archive, and a plaintext copy next to it that adds the archive's digest."""

from collections.abc import Mapping
from datetime import datetime
from typing import Annotated, Literal

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field, ValidationError

from kbootstrap.agent.backup.config import KIND
from kbootstrap.backups.archives.errors import BackupDamaged, WrongVersion
from kbootstrap.model.forks import Lineage

Digest = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
Size = Annotated[int, Field(ge=0)]


class _LenientModel(BaseModel):
    """Base model that ignores keys added by later versions."""

    model_config = ConfigDict(frozen=True, extra="ignore")


class ArchivedFile(_LenientModel):
    """The SHA-256 and the length in bytes of one of a backup's files."""

    sha256: Digest
    bytes: Size


class File(ArchivedFile):
    """The name, SHA-256 and length of a backup's encrypted archive."""

    name: str


class HashKv(_LenientModel):
    """etcd's hash of its keyspace at a revision, as reported by its members.

    The hash covers the writes since `compact_revision`, so two hashes are comparable only if that is the same.
    """

    revision: int
    hash: int
    compact_revision: int | None = None
    members: Mapping[str, int] = {}


class Manifest(_LenientModel):
    """What was backed up, where and when, and the values needed to verify it."""

    kind: Literal["kbootstrap-backup/v1"]
    id: Annotated[str, Field(pattern=r"^[a-z0-9][a-zA-Z0-9.-]*$")]
    cluster: str
    cluster_id: str
    """etcd's ID, which a restore changes."""
    cluster_uid: str = ""
    """The ID in the hosts' identity; empty if the host had none yet."""
    forks: Lineage = ()
    host: str
    made: AwareDatetime
    revision: int
    keys: int
    hash: int
    hashkv: HashKv | None = None
    db_bytes: Size
    etcd: str
    kubernetes: str
    files: Mapping[str, ArchivedFile]
    recipients: tuple[str, ...] = ()

    def age(self, now: datetime) -> float:
        """Seconds since the backup was taken."""
        return (now - self.made).total_seconds()


class Listing(Manifest):
    """A backup's `ID.json`: the plaintext manifest stored next to the encrypted archive."""

    file: File
    problem: str = ""
    """What the host found wrong with the backup when it took it."""

    @property
    def manifest(self) -> Manifest:
        """The manifest that the encrypted file must contain."""
        return Manifest.model_validate(self.model_dump(exclude={"file"}))


def parse_manifest[Model: Manifest](model: type[Model], content: bytes, name: str) -> Model:
    """Parse `manifest.json` as a Manifest, or `ID.json` as a Listing. Raises BackupDamaged or WrongVersion."""
    if not content.strip():
        raise BackupDamaged(f"{name} is empty")
    try:
        return model.model_validate_json(content)
    except ValidationError as error:
        details = error.errors(include_url=False, include_context=False, include_input=False)
    if any((detail["loc"], detail["type"]) == (("kind",), "literal_error") for detail in details):
        raise WrongVersion(
            f"{name} is not of kind {KIND}, the backup format that this kbootstrap reads",
            hint="read it with the version that created it",
        )
    output = "; ".join(f"{'.'.join(map(str, detail['loc'])) or 'it'}: {detail['msg']}" for detail in details)
    raise BackupDamaged(f"{name} is not a backup manifest", output=output)
