"""Plan and restore the directories of local-path volumes. A directory that exists is never changed."""

import copy
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from kbootstrap.components.cluster.volume_backup import COPY_SECONDS, RCLONE, SCRIPT, SUBDIRECTORY
from kbootstrap.errors import Advice, CommandFailed, InvalidInput
from kbootstrap.events import Note, Sink
from kbootstrap.facts.kubernetes.volumes import LocalVolume, parse_volume
from kbootstrap.grouping import grouped
from kbootstrap.model.cluster import Cluster
from kbootstrap.private import private_dir
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.backups.archives.age import decrypt
from kbootstrap.workflows.backups.archives.finding import BackupSelection
from kbootstrap.workflows.backups.archives.sources import LATEST
from kbootstrap.workflows.backups.archives.targets import TargetDirectory, target_sources
from kbootstrap.workflows.backups.volumes.index import VolumeBackup, read_volume_backups
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.hosts.phases import reported_phase
from kbootstrap.workflows.operation.proposal import Stage, action
from kbootstrap.workflows.operation.run import Run

PROVISIONER = ("pv.kubernetes.io/provisioned-by", "rancher.io/local-path")
"""The annotation of the PersistentVolumes that local-path has created."""
_SELECTED_NODE = "local.path.provisioner/selected-node"


@dataclass(frozen=True, slots=True)
class VolumeRestore:
    """What a restore does with one volume's directory: keep it, fill it from `backup`, or create it empty."""

    volume: LocalVolume
    host: str
    exists: bool = False
    backup: VolumeBackup | None = None
    remark: str = ""
    """Why there is no backup, or which targets could not be read."""
    persistent_volume: dict[str, Any] = field(default_factory=dict)
    """The manifest to create, with the node affinity of `host`; empty if only the directory is restored."""

    def describe(self) -> str:
        """Say in one line what happens to the volume."""
        volume = self.volume
        subject = f"Volume of claim {volume.namespace}/{volume.claim}"
        if self.exists:
            return f"{subject}: {volume.path} exists on {self.host}, and keeps its current data."
        if self.backup is None:
            return f"{subject}: NO BACKUP ({self.remark}); it will be empty, on {self.host}."
        snapshot = self.backup.snapshot
        source = f"{snapshot.size} as of {_utc(snapshot.time)}, taken on {self.backup.index.host}"
        remark = f" ({self.remark})" if self.remark else ""
        return f"{subject}: {source}, from {self.backup.target} to {self.host}{remark}."


def plan_volume_restores(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    persistent_volumes: Sequence[dict[str, Any]],
    at: datetime,
    selection: BackupSelection,
    node: str | None = None,
) -> list[VolumeRestore]:
    """Plan the restore of the local-path volumes among `persistent_volumes`, like `plan_directories`.

    `node` replaces the nodes of those that are not on a shared file system. Other PersistentVolumes are left out.
    """
    if node is not None and node not in (names := [host.name for host in cluster.nodes]):
        raise InvalidInput(f"{node} is not a node of the inventory", hint=f"the nodes are {', '.join(names)}")
    ours = (one for one in persistent_volumes if PROVISIONER in (one["metadata"].get("annotations") or {}).items())
    manifests = [_on_node(manifest, node) for manifest in ours]
    restores = plan_directories(cluster, connections, [*map(parse_volume, manifests)], at, selection)
    return [replace(one, persistent_volume=manifest) for one, manifest in zip(restores, manifests, strict=True)]


def _on_node(manifest: dict[str, Any], node: str | None) -> dict[str, Any]:
    """Return a copy of a PersistentVolume, moved to `node` if it is bound to one."""
    manifest = copy.deepcopy(manifest)
    if node is not None and parse_volume(manifest).nodes:
        rule = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
        manifest["spec"]["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}
        manifest["metadata"]["annotations"][_SELECTED_NODE] = node
    return manifest


def plan_directories(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    volumes: Sequence[LocalVolume],
    at: datetime,
    selection: BackupSelection,
) -> list[VolumeRestore]:
    """Choose the host of each volume, and a backup if its directory is missing there. Changes nothing.

    The backup is the newest that is not after `at`. If `selection` asks for the latest state, it is the newest of all,
    because volumes are backed up just after the etcd snapshot of the same schedule.
    Raises InvalidInput, CommandFailed if a backup may be at a target that cannot be read, and WrongKey.
    """
    restores = [_locate(cluster, connections, volume) for volume in volumes]
    if all(one.exists for one in restores):
        return restores
    if not cluster.settings.backup.volumes:
        return [replace(one, remark="the inventory does not set `backup: {volumes: true}`") for one in restores]
    until = None if selection.to is None and selection.backup_id == LATEST else at
    with target_sources(cluster) as sources:
        remotes = {source.name: source for source in sources}
        targets = list(cluster.settings.backup.targets)
        finder = _BackupFinder(cluster, [selection.origin] if selection.origin in targets else targets, remotes, {})
        restores = [one if one.exists else finder.choose(one, connections[one.host], until) for one in restores]
    for backup in filter(None, (one.backup for one in restores)):
        _decrypt_password(backup, selection.identity)
    return restores


def _locate(cluster: Cluster, connections: Mapping[str, Connection], volume: LocalVolume) -> VolumeRestore:
    """Choose the host for a volume's directory, and check whether it is there. Shared ones use the control plane."""
    candidates = sorted(volume.nodes) or [host.name for host in cluster.control_planes]
    host = next((name for name in candidates if name in connections), None)
    if host is None:
        raise InvalidInput(
            f"the volume of claim {volume.namespace}/{volume.claim} belongs on {candidates[0]},"
            " which is unreachable or not in the inventory",
            hint="restore it onto another node with --node",
        )
    path = quote(volume.path)
    found = connections[host].run(f"if [ -e {path} ] || [ -L {path} ]; then echo exists; fi")
    return VolumeRestore(volume, host, exists=bool(found.require(f"{volume.path} cannot be examined").text))


@dataclass(frozen=True, slots=True)
class _BackupFinder:
    """Searches `targets` for backups of volumes. A target that has failed is recorded in `unreadable`, and skipped."""

    cluster: Cluster
    targets: Sequence[str]
    remotes: Mapping[str, TargetDirectory]
    unreadable: dict[str, CommandFailed]

    def choose(self, restore: VolumeRestore, host: Connection, until: datetime | None) -> VolumeRestore:
        """Add the volume's newest backup up to `until`. Raises CommandFailed if an unreadable target may have one."""
        found: list[VolumeBackup] = []
        for target in (name for name in self.targets if name not in self.unreadable):
            try:
                found += read_volume_backups(self.cluster, target, self.remotes, host, restore.volume.name)
            except CommandFailed as error:
                self.unreadable[target] = error
        if usable := [one for one in found if until is None or one.snapshot.time <= until]:
            remark = f"{', '.join(self.unreadable)} cannot be read, and may have a newer one" if self.unreadable else ""
            return replace(restore, backup=max(usable, key=lambda one: one.snapshot.time), remark=remark)
        if self.unreadable:
            raise next(iter(self.unreadable.values()))
        if found:
            return replace(restore, remark=f"the oldest is later: {_utc(min(one.snapshot.time for one in found))}")
        remark = f"there is none at {', '.join(self.targets)}"
        for name in self.cluster.former_names:
            remark += f"; for one from before the rename, copy {name}/{SUBDIRECTORY} there into {self.cluster.name}/"
        return replace(restore, remark=remark)


def restore_volumes(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    restores: Sequence[VolumeRestore],
    selection: BackupSelection,
    emit: Sink,
) -> None:
    """Create the missing directories, each atomically. Call this before the volumes' pods can start.

    Raises CommandFailed or HostsFailed. Planning and running it again continues with the remaining volumes.
    """

    def restore_on(host: str, missing: Sequence[VolumeRestore]) -> None:
        with reported_phase(emit, "volume-data", host):
            for restore in missing:
                _create_directory(cluster, connections[host], restore, selection.identity)
                emit(Note(restore.describe(), host, "info" if restore.backup else "warning"))

    on_all(grouped((one for one in restores if not one.exists), lambda one: one.host), restore_on)


def volume_stage(run: Run, restores: Sequence[VolumeRestore], selection: BackupSelection) -> Stage:
    """Return the stage that creates the missing directories."""
    work = partial(restore_volumes, run.cluster, run.connections, restores, selection, run.emit)
    return action(run, "volume-data", "restore the data of missing volumes", work, reported=False)


def is_set_up(host: Connection) -> bool:
    """Whether a host has the script and the credentials to restore volumes."""
    return host.run(f"test -x {SCRIPT} && test -s {RCLONE}").ok


def _create_directory(cluster: Cluster, host: Connection, restore: VolumeRestore, identity: Path) -> None:
    volume, backup = restore.volume, restore.backup
    what = f"the volume of claim {volume.namespace}/{volume.claim} was not restored"
    if backup is None:
        host.run(f"mkdir -p -m 0777 {quote(volume.path)}").require(what)  # the provisioner's mode
        return
    words = (SCRIPT, "restore", backup.target, backup.index.repository, backup.snapshot.id, volume.path)
    if not is_set_up(host):
        raise CommandFailed(
            f"{what}: the host is not set up for volume backups", host=host.name, hint=Advice("{} sets it up", "up")
        )
    host.run(
        " ".join(map(quote, words)),
        stdin=_decrypt_password(backup, identity),
        timeout=cluster.settings.timeouts.scaled(COPY_SECONDS),
    ).require(what, hint="repeat the restore; --from selects another target, and --to an earlier backup")


def _decrypt_password(backup: VolumeBackup, identity: Path) -> bytes:
    """Return the password of a backup's repository. Raises WrongKey or BackupDamaged."""
    with private_dir() as directory:
        encrypted, plain = directory / f"{backup.index.repository}.json", directory / "password"
        encrypted.write_bytes(backup.index.password)
        decrypt(encrypted, plain, identity)
        return plain.read_bytes()


def _utc(moment: datetime) -> str:
    return f"{moment.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
