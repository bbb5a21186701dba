"""Plan and restore the directories of local-path volumes. A directory that exists is never changed."""

import copy
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from kbootstrap.agent.volumes.config import DAMAGED_EXIT_CODE, LOCAL_PATH
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.volumes.finding import VolumeBackup, backup_finder
from kbootstrap.components.cluster.volume_backup import COPY_SECONDS, RCLONE, SCRIPT
from kbootstrap.errors import Advice, CommandFailed, InvalidInput
from kbootstrap.events import Note, Sink, reported_phase
from kbootstrap.facts.kubernetes.volumes import LocalVolume, parse_volume
from kbootstrap.grouping import grouped, named
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection, Result
from kbootstrap.transport.parallel import on_all

PROVISIONER = ("pv.kubernetes.io/provisioned-by", LOCAL_PATH)
"""The annotation of the PersistentVolumes that local-path has created."""
_SELECTED_NODE = "local.path.provisioner/selected-node"
OTHER_BACKUP = "--from selects another target, and --volumes-at another time"


@dataclass(frozen=True, slots=True)
class VolumeRestore:
    """What a restore does with one volume's directory: keep it, fill it from `backup`, or create it empty."""

    volume: LocalVolume
    host: str
    exists: bool = False
    backup: VolumeBackup | None = None
    remark: str = ""
    """Why there is no backup, or what to know about it."""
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
        remark = f" ({self.remark})" if self.remark else ""
        return f"{subject}: {self.backup.describe()} to {self.host}{remark}."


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
    if node is not None:
        require_node(cluster, node)
    ours = (
        volume for volume in persistent_volumes if PROVISIONER in (volume["metadata"].get("annotations") or {}).items()
    )
    manifests = [on_node(manifest, node) for manifest in ours]
    restores = plan_directories(cluster, connections, [*map(parse_volume, manifests)], at, selection)
    return [replace(restore, persistent_volume=manifest) for restore, manifest in zip(restores, manifests, strict=True)]


def require_node(cluster: Cluster, name: str) -> None:
    """Raise InvalidInput unless the cluster has a node of this name."""
    if name not in (names := [host.name for host in cluster.nodes]):
        raise InvalidInput(f"{name} is not a node of the inventory", hint=f"the nodes are {', '.join(names)}")


def on_node(manifest: dict[str, Any], node: str | None) -> dict[str, Any]:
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

    Raises InvalidInput, CommandFailed if a backup may be at a target that cannot be read, and WrongKey.
    """
    restores = [_locate(cluster, connections, volume) for volume in volumes]
    if all(restore.exists for restore in restores):
        return restores
    if not cluster.settings.backup.volumes:
        return [replace(restore, remark="the inventory does not set `backup: {volumes: true}`") for restore in restores]
    with backup_finder(cluster, at, selection) as finder:
        for index, planned in enumerate(restores):
            if not planned.exists:
                backup, remark = finder.choose(planned.volume.name, connections[planned.host])
                restores[index] = replace(planned, backup=backup, remark=remark)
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
    result = connections[host].run(sh(t"if [ -e {volume.path} ] || [ -L {volume.path} ]; then echo exists; fi"))
    return VolumeRestore(volume, host, exists=bool(result.require(f"{volume.path} cannot be examined").text))


def restore_volumes(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    restores: Sequence[VolumeRestore],
    selection: BackupSelection,
    emit: Sink,
) -> list[str]:
    """Create the missing directories, each atomically, before the volumes' pods can start. Return the damaged files.

    Raises CommandFailed or HostsFailed after it has tried all. Planning and running it again continues with the rest.
    """
    damage: list[str] = []

    def restore_on(host: str, missing: Sequence[VolumeRestore]) -> None:
        failures = {}
        with reported_phase(emit, "volume-data", host):
            for restore in missing:
                claim = f"{restore.volume.namespace}/{restore.volume.claim}"
                result = _create_directory(cluster, connections[host], restore, selection.identity)
                if result.exit_code == DAMAGED_EXIT_CODE:
                    damage.extend(f"{claim}: {path}" for path in result.text.splitlines())
                    emit(Note(f"{restore.describe()} DAMAGED: {named(result.text.splitlines())}", host, "warning"))
                elif result.ok:
                    emit(Note(restore.describe(), host, "info" if restore.backup else "warning"))
                else:
                    failures[claim] = f"{restore.volume.path}: {result.errors}"
            if failures:
                message = f"the volume of claim {named(failures)} was not restored"
                hint = f"repeat the restore; {OTHER_BACKUP}; to go on without the data, create the directory"
                raise CommandFailed(message, host=host, output="\n".join(failures.values()), hint=hint)

    on_all(grouped((restore for restore in restores if not restore.exists), lambda restore: restore.host), restore_on)
    return damage


def is_set_up(host: Connection) -> bool:
    """Whether a host has the script and the credentials to restore volumes."""
    return host.run(sh(t"test -x {SCRIPT} && test -s {RCLONE}")).ok


def _create_directory(cluster: Cluster, host: Connection, restore: VolumeRestore, identity: Path) -> Result:
    volume, backup = restore.volume, restore.backup
    if backup is None:
        return host.run(sh(t"mkdir -p -m 0777 {volume.path}"))  # the provisioner's mode
    if not is_set_up(host):
        message = "volumes were not restored: the host is not set up for volume backups"
        raise CommandFailed(message, host=host.name, hint=Advice("{} sets it up", "up"))
    former_name = [] if backup.cluster == cluster.name else [backup.cluster]
    repository = "/".join(filter(None, (backup.fork, backup.repository.name)))
    words = (SCRIPT, "restore", backup.target, repository, backup.snapshot.id, volume.path, *former_name)
    timeout = cluster.settings.timeouts.scaled(COPY_SECONDS)
    return host.run(sh(t"{words}"), stdin=backup.repository.password(identity), timeout=timeout)
