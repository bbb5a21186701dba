"""Find the backup of a volume that belongs to a moment of etcd. agent/volumes/retention.py keeps what this chooses."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import product

from kbootstrap.agent.storage.lines import volume_directory
from kbootstrap.agent.volumes.config import describe_live_copy
from kbootstrap.backups.archives.errors import BackupUnusable
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.moments import parse_moment
from kbootstrap.backups.archives.sources import LATEST
from kbootstrap.backups.archives.targets import TargetDirectory, target_sources
from kbootstrap.backups.volumes.index import Repository, Snapshot, parse_indexes
from kbootstrap.components.etcd.backup import remote_path
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.forks import line_of, shared_past
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

_SAME_RUN = timedelta(hours=1)
"""How long after a snapshot of etcd a backup of an earlier release may still be of the same run."""


@dataclass(frozen=True, slots=True)
class VolumeBackup:
    """A snapshot of a volume, and where it is. `cluster` is the name that the cluster had then."""

    target: str
    cluster: str
    repository: Repository
    snapshot: Snapshot
    fork: str = ""
    """The line that has it."""

    @property
    def time(self) -> datetime:
        """The time as it is shown, so that it can be passed to --volumes-at."""
        return self.snapshot.time.astimezone(UTC).replace(microsecond=0)

    def describe(self) -> str:
        """Say in a few words what it is, and where."""
        host = self.repository.indexes[0].host
        size = self.snapshot.size if self.snapshot.instant else f"{self.snapshot.size} ({describe_live_copy()})"
        return f"{size} as of {self.time:%Y-%m-%d %H:%M:%S} UTC, taken on {host}, from {self.target}"


def fitting_backups(
    backups: Sequence[VolumeBackup], at: datetime, selection: BackupSelection
) -> Sequence[VolumeBackup]:
    """Select the backups that are not too late for etcd's data as of `at`. Raises InvalidInput for `volumes_at`."""
    if selection.volumes_at is not None:
        until = _parse_time(selection.volumes_at)
        return [backup for backup in backups if backup.time <= until]
    earlier = [backup for backup in backups if backup.snapshot.time <= at]
    if selection.to is not None:  # what happened after it must not come back
        return earlier
    if selection.backup_id == LATEST:
        return backups
    # Without a record of its run, the first later backup fits if no earlier one is closer.
    limit = min([_SAME_RUN, *(abs(backup.time - at) for backup in backups)])
    return [backup for backup in backups if (backup.snapshot.run or backup.time - limit) <= at]


def _parse_time(text: str) -> datetime:
    try:
        moment = parse_moment(text, datetime.now(UTC))
    except InvalidInput as error:
        error.message = error.message.replace("--to", "--volumes-at", 1)
        raise
    if isinstance(moment, int):
        raise InvalidInput(
            f"--volumes-at: {text} is not a time", hint="volumes have no revisions: write 14:02 or '2h ago'"
        )
    return moment


@dataclass(frozen=True, slots=True)
class BackupFinder:
    """Searches the targets for backups of volumes. One that has failed is recorded in `unreadable`, and skipped."""

    cluster: Cluster
    at: datetime
    selection: BackupSelection
    remotes: Mapping[str, TargetDirectory]
    unreadable: dict[str, CommandFailed] = field(default_factory=dict)

    @property
    def targets(self) -> list[str]:
        names = list(self.cluster.settings.backup.targets)
        return [self.selection.origin] if self.selection.origin in names else names

    def choose(self, volume: str, host: Connection | None) -> tuple[VolumeBackup | None, str]:
        """Return a PersistentVolume's newest fitting backup, or else its oldest, and a remark.

        Targets of type `local` are read on `host`. Raises CommandFailed if none fits, and something cannot be read;
        and WrongKey if the private key opens none.
        """
        backups, failures = self._list(volume, host)
        fitting = fitting_backups(backups, self.at, self.selection)
        if failures and not fitting:
            raise next(iter(failures.values()))
        if not backups:
            return None, f"there is none at {', '.join(self.targets)}"
        best_first = sorted(fitting or backups, key=lambda candidate: candidate.snapshot.time, reverse=bool(fitting))
        usable = self._decryptable(best_first)
        nearest = usable[0]
        copies = (
            candidate
            for candidate in usable
            if candidate.snapshot.run and candidate.snapshot.run == nearest.snapshot.run
        )
        backup = min((nearest, *copies), key=lambda copy: copy.repository.is_damaged)
        remarks = {
            "LATER than requested: there is no earlier backup": not fitting,
            "from before the fork began": backup.fork != line_of(self.selection.forks),
            "a closer one needs another private key": nearest is not best_first[0],
            "its repository is damaged, so files may be missing": backup.repository.is_damaged,
            f"{', '.join(failures)} cannot be read in full, and may have a newer one": bool(failures),
        }
        return backup, "; ".join(text for text, applies in remarks.items() if applies)

    def _decryptable(self, backups: Sequence[VolumeBackup]) -> list[VolumeBackup]:
        failures = {}
        for place, repository in {
            (backup.target, backup.repository.name): backup.repository for backup in backups
        }.items():
            try:
                repository.password(self.selection.identity)
            except BackupUnusable as error:
                failures[place] = error
        if usable := [backup for backup in backups if (backup.target, backup.repository.name) not in failures]:
            return usable
        raise next(iter(failures.values()))

    def _list(self, volume: str, host: Connection | None) -> tuple[list[VolumeBackup], dict[str, CommandFailed]]:
        backups, damaged, pattern = [], {}, f"{volume}.*.json"
        names, lines = (self.cluster.name, *self.cluster.former_names), shared_past(self.selection.forks)
        for target, name, (fork, until) in product(self.targets, names, lines.items()):
            if target in self.unreadable:
                continue
            try:
                repositories, valid = parse_indexes(self._read(target, name, fork, pattern, host))
            except CommandFailed as error:
                self.unreadable[target] = error
                continue
            for repository in (known for known in repositories if known.volume == volume):
                shared = (one for one in repository.snapshots if until is None or one.time <= until)
                backups += [VolumeBackup(target, name, repository, snapshot, fork) for snapshot in shared]
            if not valid:
                message = f"backup target {target}: a file {volume_directory(name, fork)}/{pattern} is damaged"
                damaged[target] = CommandFailed(message, hint="delete that file, or use another target with --from")
        return backups, self.unreadable | damaged

    def _read(self, target: str, name: str, fork: str, pattern: str, host: Connection | None) -> str:
        settings = self.cluster.settings.backup.targets[target]
        if target in self.remotes:
            return self.remotes[target].of_cluster(name).volumes_of(fork).concatenate("", pattern)
        if settings.type != "local" or host is None:
            raise CommandFailed(f"backup target {target} cannot be read from this machine", hint="install rclone")
        directory = volume_directory(remote_path(target, settings, name).partition(":")[2], fork)
        find = sh(t"find {directory} -maxdepth 1 -name {pattern} -exec awk 1 {{}} +")
        command = sh(t"ls {settings.path} >/dev/null && {{ [ ! -e {directory} ] || {find}; }}")
        return host.run(command).require(f"backup target {target} cannot be read").text


@contextmanager
def backup_finder(cluster: Cluster, at: datetime, selection: BackupSelection) -> Iterator[BackupFinder]:
    """Yield a finder for the volumes that belong to etcd's data as of `at`."""
    with target_sources(cluster) as sources:
        yield BackupFinder(cluster, at, selection, {source.name: source for source in sources})
