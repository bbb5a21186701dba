"""The index files at the backup targets, which list the snapshots in each volume's restic repository."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated

from pydantic import AwareDatetime, Base64Bytes, BaseModel, Field, ValidationError

from kbootstrap.components.cluster.volume_backup import SUBDIRECTORY
from kbootstrap.components.control_plane.backup import remote_path
from kbootstrap.errors import CommandFailed
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.backups.archives.targets import TargetDirectory


class Snapshot(BaseModel, frozen=True):
    """A complete restic snapshot of a volume. `size` is as restic printed it."""

    id: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
    time: AwareDatetime
    size: Annotated[str, Field(pattern=r"^[\w. ]*$")]


class RepositoryIndex(BaseModel, frozen=True):
    """A restic repository that `host` writes. `password` is encrypted with age. Any node can write an index."""

    repository: Annotated[str, Field(pattern=r"^[a-z0-9][a-z0-9.-]*$")]
    host: Annotated[str, Field(pattern=r"^[\w.-]+$")]
    password: Base64Bytes
    snapshots: tuple[Snapshot, ...]


@dataclass(frozen=True, slots=True)
class VolumeBackup:
    """A snapshot of a volume, and where it is."""

    target: str
    index: RepositoryIndex = field(repr=False)
    snapshot: Snapshot


def read_volume_backups(
    cluster: Cluster, target: str, remotes: Mapping[str, TargetDirectory], host: Connection, volume: str
) -> list[VolumeBackup]:
    """List a PersistentVolume's backups at a target. Raises CommandFailed.

    A target of type `local` is read on `host`, any other through its entry in `remotes`.
    """
    settings, pattern = cluster.settings.backup.targets[target], f"{volume}.{'?' * 12}.json"
    if settings.type == "local":
        directory = f"{remote_path(target, settings, cluster.name).partition(':')[2]}/{SUBDIRECTORY}"
        find = f"find {quote(directory)} -maxdepth 1 -name {quote(pattern)} -exec cat {{}} +"
        command = f"ls {quote(settings.path)} >/dev/null && {{ [ ! -e {quote(directory)} ] || {find}; }}"
        text = host.run(command).require(f"backup target {target} cannot be read").text
    elif target in remotes:
        text = remotes[target].concatenate(SUBDIRECTORY, pattern)
    else:
        raise CommandFailed(f"backup target {target} cannot be read from this machine", hint="install rclone")
    return list(_parse_indexes(target, volume, text.splitlines()))


def _parse_indexes(target: str, volume: str, lines: Sequence[str]) -> Iterator[VolumeBackup]:
    for line in lines:
        try:
            index = RepositoryIndex.model_validate_json(line)
        except ValidationError as error:
            raise CommandFailed(
                f"backup target {target}: a file {SUBDIRECTORY}/{volume}.*.json is damaged",
                output=error.errors()[0]["msg"],
                hint="delete that file, or use another target with --from",
            ) from None
        yield from (VolumeBackup(target, index, snapshot) for snapshot in index.snapshots)
