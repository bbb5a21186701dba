"""What a restore of the cluster does to PersistentVolumeClaims and their data."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import cache
from typing import NamedTuple

from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.objects.stored_volumes import PREFIX, stored_volumes, volume_changes
from kbootstrap.backups.serving.serve import ScratchEtcd
from kbootstrap.backups.volumes.restore import (
    OTHER_BACKUP,
    VolumeRestore,
    on_node,
    plan_directories,
    require_node,
    restore_volumes,
)
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.kubernetes.releases import RELEASES
from kbootstrap.facts.kubernetes.volumes import VOLUMES_PATH, ClaimedVolumes, LocalVolume
from kbootstrap.kube.client import Client
from kbootstrap.operations.restore.database import require_served_objects
from kbootstrap.operations.restore.etcd_edits import put_keys
from kbootstrap.operations.runner.proposal import Stage, action
from kbootstrap.operations.runner.run import Run


class VolumePlan(NamedTuple):
    """The missing directories, the stage that gives volumes another node, and warnings about claims."""

    missing: tuple[VolumeRestore, ...] = ()
    moves: tuple[Stage, ...] = ()
    warnings: tuple[str, ...] = ()


class Destination(NamedTuple):
    """The node for the volumes whose own is gone, and the API server of the backup, in which they are moved."""

    node: str
    api: Client


def choose_destination(run: Run, node: str | None, api: Client | None) -> Destination | None:
    """Return the destination that `--node` selects. Raises InvalidInput if volumes cannot be restored there."""
    if node is None:
        return None
    require_node(run.cluster, node)
    if not run.cluster.settings.backup.volumes:
        raise InvalidInput("--node: the inventory has no backups of volumes", hint="leave it out")
    require_served_objects(run, api, "--node")
    return Destination(node, api) if api else None


def plan_volumes(
    run: Run,
    etcd: ScratchEtcd,
    at: datetime,
    selection: BackupSelection | None,
    facts: Mapping[str, Facts],
    destination: Destination | None = None,
) -> VolumePlan:
    """Plan the restore of local-path volumes, if they are backed up.

    `facts` has the facts of the hosts whose API may list the current claims; without any, none are compared.
    Without a `selection`, there is no key for the volumes' backups.
    """
    cluster, hint = run.cluster, "to restore without volumes, set `backup: {volumes: false}` in the inventory"
    stored = cache(lambda: stored_volumes(etcd.member.client))
    if not (selection and cluster.settings.backup.volumes):
        return VolumePlan(warnings=_volume_warnings(run, facts, stored))
    try:
        local = [volume for volume, is_claimed in stored().items() if is_claimed and volume.path]
    except (CommandFailed, ValueError) as error:
        raise CommandFailed(f"the backup's volumes cannot be listed: {error}", hint=hint) from error
    placed = [volume for volume in local if volume.nodes <= run.connections.keys()]
    stranded = [volume for volume in local if not volume.nodes <= run.connections.keys()]
    moves: tuple[Stage, ...] = ()
    if destination and stranded:
        values = dict(_move(etcd, destination, volume.name) for volume in stranded)
        moves = (action("volume-nodes", f"move volumes to {destination.node}", lambda run: put_keys(run, values)),)
        placed += [replace(volume, nodes=frozenset({destination.node})) for volume in stranded]
        stranded = []
    try:
        plan = plan_directories(cluster, run.connections, placed, at, selection)
    except CommandFailed as error:
        hint = f"{error.hint or 'repair the target'}; or, {hint}"
        raise CommandFailed(f"volumes cannot be restored: {error.message}", output=error.output, hint=hint) from error
    missing = tuple(restore for restore in plan if not restore.exists)
    warnings = (
        *_volume_warnings(run, facts, stored, [restore.volume for restore in missing]),
        *([f"Volumes that keep their current data: {kept}."] if (kept := len(plan) - len(missing)) else []),
        *(restore.describe() for restore in missing),
        *(
            f"Volume of claim {volume.namespace}/{volume.claim}: NOT RESTORED, as its node {min(volume.nodes)} is gone."
            " To restore it onto another node, run this command with `--node HOST`."
            for volume in stranded
        ),
    )
    return VolumePlan(missing, moves, warnings)


def _move(etcd: ScratchEtcd, destination: Destination, name: str) -> tuple[str, bytes]:
    """Recreate a PersistentVolume of the backup, whose node is immutable. Return its key and new value in etcd."""
    api, path = destination.api, f"{VOLUMES_PATH}/{name}"
    moved = on_node(api.get(path), destination.node)
    del moved["metadata"]["resourceVersion"]
    api.send("PATCH", path, {"metadata": {"finalizers": None}})
    api.delete(path)
    api.create(VOLUMES_PATH, moved)
    [entry] = etcd.member.client.get(PREFIX + name).entries
    return entry


def _volume_warnings(
    run: Run,
    facts: Mapping[str, Facts],
    stored: Callable[[], dict[LocalVolume, bool]],
    restored: Sequence[LocalVolume] = (),
) -> tuple[str, ...]:
    """Return warnings about claims created or deleted since the backup, or one warning that the comparison failed."""
    if not facts:
        return ()
    serving = (name for name, facts in facts.items() if facts.get(RELEASES, None) is not None)
    host = next(serving, None)
    try:
        live = read_facts(run.connections[host], [ClaimedVolumes()])[ClaimedVolumes()] if host else None
        if live is not None:
            return tuple(volume_changes(stored(), [*live, *restored]))
        reason = "the API does not respond"
    except (CommandFailed, ValueError) as error:
        reason = str(error)
    return (f"Claims that were created or deleted since the backup cannot be listed: {reason}.",)


def volume_stage(restores: Sequence[VolumeRestore], selection: BackupSelection) -> Stage:
    """Return the stage that creates the missing directories. Damaged files fail the run only when all else is done."""

    def work(run: Run) -> None:
        damage = restore_volumes(run.cluster, run.connections, restores, selection, run.emit)

        def report(failure: object, *_: object) -> None:
            if damage and failure is None:
                raise CommandFailed(
                    "everything was restored except for damaged files; any readable parts are in FILE.damaged",
                    output="\n".join(damage),
                    hint=f"to try another backup, delete the claim and restore its namespace; {OTHER_BACKUP}",
                )

        run.resources.push(report)

    return action("volume-data", "restore the data of missing volumes", work, reported=False)
