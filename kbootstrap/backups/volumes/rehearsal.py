"""The volumes in `backup rehearse`: read the backups that a restore would choose, with only the private key."""

import shutil
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cache
from pathlib import Path
from typing import Any, Literal

from kbootstrap.agent.storage.lines import volume_directory
from kbootstrap.backups.archives.errors import BackupDamaged, BackupUnusable
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.targets import TargetDirectory, rclone_environment
from kbootstrap.backups.volumes.finding import BackupFinder, VolumeBackup, backup_finder
from kbootstrap.backups.volumes.restore import PROVISIONER
from kbootstrap.components.binaries import RESTIC
from kbootstrap.components.cluster.volume_backup import COPY_SECONDS
from kbootstrap.components.etcd.backup import remote_path
from kbootstrap.errors import CommandFailed, KbootstrapError
from kbootstrap.events import Sink, reported_phase
from kbootstrap.facts.kubernetes.volumes import ClaimsToBackUp, LocalVolume, parse_volume
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.kube.client import Object
from kbootstrap.model.cluster import Cluster, backs_up_volumes
from kbootstrap.model.forks import line_of
from kbootstrap.model.sections.backup import Backup
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.local_commands import local_binary
from kbootstrap.private import private_dir
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

State = Literal["proven", "readable", "excluded", "unchecked", "missing", "damaged"]
"""`readable` is a live copy, and `excluded` a volume that the user wants no backups of."""

_OK: Mapping[State, bool] = {"proven": True, "readable": True, "damaged": False}
_OPT_OUT = "annotate the claim with kbootstrap.io/backup=false, or set `backup: {volumes: false}` for all"
_DUMP = ("--password-file=/dev/stdin", "--no-lock", "--no-cache", "dump")
"""Makes restic decrypt every file and compare it with its hashes."""
_NOT_FOUND = 127


@dataclass(frozen=True, slots=True)
class VolumeProof:
    """What a rehearsal has found for the volume of a claim, `NAMESPACE/NAME`."""

    claim: str
    state: State
    detail: str

    def as_value(self) -> dict[str, Any]:
        """Return the JSON value. `ok` is None if no data was read."""
        found = {"ok": _OK.get(self.state), "instant": self.state == "proven", "state": self.state}
        return {"claim": self.claim, "detail": self.detail, **found}


def claimed_volumes(persistent_volumes: Sequence[Object], claims: Sequence[Object]) -> dict[LocalVolume, bool]:
    """Return the volumes of these claims, each with whether it wants backups. Only local-path's have a path."""
    wanted = {claim.volume for claim in ClaimsToBackUp().from_items(claims)}
    bound, volumes = {claim["spec"].get("volumeName") for claim in claims}, {}
    for manifest in persistent_volumes:
        if (volume := parse_volume(manifest)).name in bound:
            is_ours = PROVISIONER in (manifest["metadata"].get("annotations") or {}).items()
            volumes[volume if is_ours else replace(volume, path="")] = volume.name in wanted
    return volumes


def rehearse_volumes(
    cluster: Cluster, volumes: Mapping[LocalVolume, bool], at: datetime, selection: BackupSelection, emit: Sink
) -> list[VolumeProof]:
    """Read the backups of `claimed_volumes`: on this machine, or on their nodes if all targets are `local`."""
    restic = cache(lambda: local_binary(cluster, release_of(cluster).ref("restic"), emit))

    def rehearse(volume: LocalVolume) -> tuple[State, str]:
        if verdict := _without_backups(cluster.settings.backup, volume, is_wanted=volumes[volume]):
            return verdict
        try:
            with ExitStack() as stack:
                return read(volume, _node_for_local_targets(finder, volume, stack))
        except BackupUnusable as error:
            return "damaged", error.message
        except KbootstrapError as error:
            return "unchecked", f"not checked: {error}"

    def read(volume: LocalVolume, node: Connection | None) -> tuple[State, str]:
        backup, remark = finder.choose(volume.name, node)
        if backup is None or backup.fork != line_of(selection.forks):
            why = "no backup since the fork began" if backup else f"no backup: {remark}"
            return "missing", f"{why}; `kbootstrap backup run` takes one"
        if node:
            _read_on(node, cluster, backup, selection.identity)
        else:
            target = finder.remotes[backup.target].of_cluster(backup.cluster).volumes_of(backup.fork)
            _read_here(restic(), target, backup, selection.identity)
        return "proven" if backup.snapshot.instant else "readable", backup.describe() + f" ({remark})" * bool(remark)

    if not volumes:
        return []
    with reported_phase(emit, "volumes"), backup_finder(cluster, at, selection) as finder:
        return [VolumeProof(f"{volume.namespace}/{volume.claim}", *rehearse(volume)) for volume in volumes]


def _without_backups(settings: Backup, volume: LocalVolume, *, is_wanted: bool) -> tuple[State, str] | None:
    """Return the state of a volume that no host backs up; None for another."""
    if not is_wanted:
        return "excluded", "the claim is ephemeral, or has opted out"
    if not settings.volumes and "volumes" in settings.model_fields_set:
        return "excluded", "`backup.volumes` is false"
    if not volume.path:
        return "missing", f"no backup: not a local-path volume; if it needs none from kbootstrap, {_OPT_OUT}"
    if not settings.volumes:
        return "missing", f"no backup: set `backup: {{volumes: true}}`, with a target; or {_OPT_OUT}"
    return None


def _node_for_local_targets(finder: BackupFinder, volume: LocalVolume, stack: ExitStack) -> Connection | None:
    """Connect to the host that backs up a volume, if only hosts can read the targets. Raises KbootstrapError."""
    cluster = finder.cluster
    if any(cluster.settings.backup.targets[name].type != "local" for name in finder.targets):
        return None
    names = volume.nodes or {host.name for host in cluster.control_planes}
    hosts = [host for host in cluster.nodes if host.name in names and backs_up_volumes(cluster, host)]
    if not hosts:
        raise CommandFailed(f"the targets are `local`, and {', '.join(sorted(names))} does not back up volumes")
    connections, failures = stack.enter_context(connect_reachable(cluster, hosts))
    if not connections:
        raise next(iter(failures.values()))
    return next(iter(connections.values()))


def _read_on(node: Connection, cluster: Cluster, backup: VolumeBackup, identity: Path) -> None:
    """Read a snapshot at a `local` target. Raises BackupUnusable, CommandFailed or Unreachable."""
    top = remote_path(backup.target, cluster.settings.backup.targets[backup.target], backup.cluster).partition(":")[2]
    repository = f"--repo={volume_directory(top, backup.fork)}/{backup.repository.name}"
    dump = ("restic", repository, *_DUMP, backup.snapshot.id, "/")
    command = sh(t"PATH={RESTIC.current}:$PATH nice {dump} >/dev/null")
    result = node.run(command, stdin=backup.repository.password(identity), timeout=COPY_SECONDS)
    if result.exit_code == _NOT_FOUND:
        raise CommandFailed("restic is not installed; `kbootstrap up` installs it", host=node.name)
    if not result.ok:
        raise _damage(backup, result.errors)


def _read_here(restic: Path, target: TargetDirectory, backup: VolumeBackup, identity: Path) -> None:
    """Read a snapshot at a remote target. Raises BackupUnusable or CommandFailed."""
    command = [str(restic), f"--repo=rclone:{target.path}/{backup.repository.name}/", *_DUMP, backup.snapshot.id, "/"]
    env = rclone_environment()
    env |= {"RCLONE_SFTP_KNOWN_HOSTS_FILE": str(target.host_keys)} if target.host_keys else {}
    with private_dir() as directory:
        (directory / "rclone").symlink_to(Path(shutil.which(target.binary) or target.binary).absolute())
        env |= {"PATH": f"{directory}:{env.get('PATH', '')}", "RCLONE_CONFIG": str(target.config)}
        try:
            done = target.watched(command, backup.repository.password(identity), env, COPY_SECONDS, quiet=True)
        except OSError as error:
            raise CommandFailed(f"restic cannot be run: {error}") from None
    if done.returncode != 0:
        target.names()  # raises if the target has failed meanwhile, which is no damage
        raise _damage(backup, done.stderr.decode(errors="replace"))


def _damage(backup: VolumeBackup, errors: str) -> BackupDamaged:
    cause = "".join(filter(str.isprintable, " ".join(errors.splitlines()[-3:])))
    return BackupDamaged(f"{backup.describe()} cannot be read: {cause}")
