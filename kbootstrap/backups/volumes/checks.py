"""Read the backups of volumes back: on their hosts for `backup verify`, and on this machine for `backup rehearse`."""

import shutil
from collections.abc import Sequence
from datetime import datetime
from functools import cache
from pathlib import Path

from kbootstrap.agent.storage.lines import VOLUMES
from kbootstrap.backups.archives.errors import BackupDamaged, BackupUnusable
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.targets import TargetDirectory, rclone_environment
from kbootstrap.backups.volumes.finding import VolumeBackup, backup_finder
from kbootstrap.backups.volumes.runs import run_on_nodes
from kbootstrap.components.cluster.volume_backup import COPY_SECONDS
from kbootstrap.errors import ArtifactError, CommandFailed
from kbootstrap.events import Sink, reported_phase
from kbootstrap.facts.kubernetes.volumes import LocalVolume
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.forks import line_of
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.local_commands import local_binary
from kbootstrap.private import private_dir


def verify_volumes(cluster: Cluster, emit: Sink, *, everything: bool) -> list[tuple[str, str, bool, str]]:
    """Have the nodes read their current repositories in full, or all that they have written.

    Return the target, the name, whether it is intact, and the error of each. Raises CommandFailed or Locked.
    """
    lines = run_on_nodes(cluster, "verify --all" if everything else "verify", emit)
    return [(target, f"{VOLUMES}/{name}", not error, error) for target, name, error in lines]


def rehearse_volumes(
    cluster: Cluster, volumes: Sequence[LocalVolume], at: datetime, selection: BackupSelection, emit: Sink
) -> list[tuple[str, bool | None, str, bool]]:
    """Read the backups that a restore would choose, with only the targets and the private key.

    Return each claim, whether all its data was read (None without a backup that this machine can reach), details, and
    whether that data is of one instant.
    """
    restic = cache(lambda: local_binary(cluster, release_of(cluster).ref("restic"), emit))

    def rehearse(volume: LocalVolume) -> tuple[bool | None, str, bool]:
        if not (volume.path and cluster.settings.backup.volumes):
            reason = "`backup.volumes` is not set" if volume.path else "not a local-path volume"
            return None, f"no backup: {reason}", False
        try:
            backup, remark = finder.choose(volume.name, None)
            if backup is None:
                return None, f"no backup: {remark}", False
            if backup.fork != line_of(selection.forks):
                return None, "no backup since the fork began", False
            target = finder.remotes[backup.target].of_cluster(backup.cluster).volumes_of(backup.fork)
            _read_snapshot(restic(), target, backup, selection.identity)
        except (ArtifactError, CommandFailed) as error:
            return None, f"not checked: {error.message}", False
        except BackupUnusable as error:
            return False, error.message, False
        return True, backup.describe() + (f" ({remark})" if remark else ""), backup.snapshot.instant

    if not volumes:
        return []
    with reported_phase(emit, "volumes"), backup_finder(cluster, at, selection) as finder:
        return [(f"{volume.namespace}/{volume.claim}", *rehearse(volume)) for volume in volumes]


def _read_snapshot(restic: Path, target: TargetDirectory, backup: VolumeBackup, identity: Path) -> None:
    """Decrypt every file and compare it with its hashes, without storing it. Raises BackupUnusable or CommandFailed."""
    repository = f"--repo=rclone:{target.path}/{backup.repository.name}/"
    command = [str(restic), repository, "--password-file=/dev/stdin", "--no-lock", "--no-cache"]
    env = rclone_environment()
    env |= {"RCLONE_SFTP_KNOWN_HOSTS_FILE": str(target.host_keys)} if target.host_keys else {}
    with private_dir() as directory:
        (directory / "rclone").symlink_to(Path(shutil.which(target.binary) or target.binary).absolute())
        env |= {"PATH": f"{directory}:{env.get('PATH', '')}", "RCLONE_CONFIG": str(target.config)}
        password = backup.repository.password(identity)
        try:
            done = target.watched([*command, "dump", backup.snapshot.id, "/"], password, env, COPY_SECONDS, quiet=True)
        except OSError as error:
            raise CommandFailed(f"restic cannot be run: {error}") from None
    if done.returncode != 0:
        errors = " ".join(done.stderr.decode(errors="replace").splitlines()[-3:])
        raise BackupDamaged(f"{backup.describe()} cannot be read: {''.join(filter(str.isprintable, errors))}")
