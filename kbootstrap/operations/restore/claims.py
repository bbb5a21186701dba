"""What a restore of the cluster does to PersistentVolumeClaims and their data."""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from functools import cache

from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.objects.stored_volumes import stored_volumes, volume_changes
from kbootstrap.backups.serving.serve import ScratchEtcd
from kbootstrap.backups.volumes.restore import OTHER_BACKUP, VolumeRestore, plan_directories, restore_volumes
from kbootstrap.errors import (
    CommandFailed,
)
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.kubernetes.releases import RELEASES
from kbootstrap.facts.kubernetes.volumes import ClaimedVolumes, LocalVolume
from kbootstrap.operations.runner.proposal import Stage, action
from kbootstrap.operations.runner.run import Run


def plan_volumes(
    run: Run, etcd: ScratchEtcd, at: datetime, selection: BackupSelection | None, facts: Mapping[str, Facts]
) -> tuple[tuple[VolumeRestore, ...], tuple[str, ...]]:
    """Return the missing directories of local-path volumes, if they are backed up, and warnings about claims.

    `facts` has the facts of the hosts whose API may list the current claims; without any, none are compared.
    Without a `selection`, there is no key for the volumes' backups.
    """
    cluster, hint = run.cluster, "to restore without volumes, set `backup: {volumes: false}` in the inventory"
    stored = cache(lambda: stored_volumes(etcd.member.client))
    if not (selection and cluster.settings.backup.volumes):
        return (), _volume_warnings(run, facts, stored)
    try:
        local = [volume for volume, is_claimed in stored().items() if is_claimed and volume.path]
    except (CommandFailed, ValueError) as error:
        raise CommandFailed(f"the backup's volumes cannot be listed: {error}", hint=hint) from error
    stranded = [volume for volume in local if not volume.nodes <= run.connections.keys()]
    placed = [volume for volume in local if volume not in stranded]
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
            " Afterward, delete the claim and its PersistentVolume, and restore them from the same backup with"
            f" `--namespace {volume.namespace} --node HOST`."
            for volume in stranded
        ),
    )
    return missing, warnings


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
