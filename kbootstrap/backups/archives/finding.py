"""Find and fetch the backup that a user selects: a snapshot, or a moment between snapshots."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.backups.archives.authenticity import Authenticator
from kbootstrap.backups.archives.chain_search import ChainSearch
from kbootstrap.backups.archives.chains import Chain
from kbootstrap.backups.archives.errors import BackupMissing
from kbootstrap.backups.archives.export import read_exported_signers
from kbootstrap.backups.archives.lines import select_line
from kbootstrap.backups.archives.moments import Moment, parse_moment
from kbootstrap.backups.archives.sources import (
    LATEST,
    FetchedBackup,
    HostDirectory,
    Source,
    backup_time,
    choose_backup,
    fetch_backup,
    list_complete,
    open_sources,
)
from kbootstrap.backups.archives.targets import TargetDirectory
from kbootstrap.events import Sink, ignore, reported_phase
from kbootstrap.facts.installed.signing import signers_on
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.forks import Lineage
from kbootstrap.private import private_dir
from kbootstrap.records.signers import known_signers


@dataclass(frozen=True, slots=True)
class BackupSelection:
    """Which backup to open. `identity` is the age private key, and `origin` a directory, a host or a target.

    An ID alone selects that snapshot. `latest` includes the changes recorded since, and `to` those up to a time or
    revision. `keys` is an export of the cluster's keys (see export.py), for a backup that lacks them.
    """

    identity: Path
    backup_id: str = LATEST
    origin: str | None = None
    targets: Sequence[Source] = ()
    keys: Path | None = None
    to: str | None = None
    volumes_at: str | None = None
    """The time of the volumes' backups, if not that of the moment."""
    ask: bool = False
    """Whether to refuse to choose between clusters of the same name, instead of taking the newest."""
    forks: Lineage = ()
    """The lineage of the opened backup, which says where its volumes are. See `OpenBackup.narrow`."""
    signers: Collection[str] = ()
    """More keys to trust than those that this machine knows, and the hosts that are searched."""
    force: bool = False
    """Whether to accept a backup that is named by its ID whatever its signature."""


@dataclass(frozen=True, slots=True)
class FoundBackup:
    """A snapshot on this machine, still encrypted, and the chain of segments beside it that leads to `moment`."""

    fetched: FetchedBackup
    chain: Chain | None = None
    moment: Moment | None = None
    newest: datetime | None = None
    """The time of the last snapshot in its line. It is looked up only for hosts that belong to no line yet."""


@contextmanager
def find_backup(cluster: Cluster, selection: BackupSelection, emit: Sink) -> Iterator[FoundBackup]:
    """Fetch the selected backup for the duration of the context. Raises InvalidInput or BackupUnusable."""
    moment = None if selection.to is None else parse_moment(selection.to, datetime.now(UTC))
    with open_sources(cluster, selection.origin, selection.targets, emit) as sources, private_dir() as directory:
        with reported_phase(emit, "fetch"):
            signers = _signers(cluster, selection, sources)
            line = select_line(cluster, selection.backup_id, moment, sources, signers, emit)
            name = _name_in_backup(cluster, line, selection.backup_id, sources)
            places, fetched = _of_line(sources, name if name != cluster.name else "", line), None
            authors = Authenticator(places, signers, selection.identity, emit)
            places = authors.screen(selection.backup_id, moment, force=selection.force)
            if moment is not None or selection.backup_id == LATEST:
                fetched = ChainSearch(name, places, directory, authors, emit).fetch(
                    selection.backup_id, moment, ask=selection.ask
                )
            if fetched is None:
                source, backup_id = _choose(cluster, name, selection.backup_id, places, emit)
                backup = FoundBackup(fetch_backup(source, backup_id, directory, emit))
            else:
                backup = FoundBackup(*fetched, moment)
            authors.report(backup.fetched)
            if cluster.forks is None:
                times = (backup_time(name, other) for other in list_complete(backup.fetched.source, ignore))
                backup = replace(backup, newest=max(filter(None, times), default=None))
        yield backup


def _signers(cluster: Cluster, selection: BackupSelection, sources: Sequence[Source]) -> frozenset[str]:
    names = (cluster.name, *cluster.former_names)
    exported = read_exported_signers(selection.keys, selection.identity, *names) if selection.keys else ()
    hosts = {source.name: source.connection for source in sources if isinstance(source, HostDirectory)}
    return known_signers(cluster).union(selection.signers, exported, signers_on(hosts))


def _choose(cluster: Cluster, name: str, wanted: str, places: Sequence[Source], emit: Sink) -> tuple[Source, str]:
    try:
        return choose_backup(name, wanted, places, emit)
    except BackupMissing as error:
        for fork in (cluster.forks or ())[:1] if wanted == LATEST else ():
            error.hint = f"for the data with which this fork began, pass {fork.backup}; " + (error.hint or "")
        raise


def _name_in_backup(cluster: Cluster, line: str, wanted: str, sources: Sequence[Source]) -> str:
    """Return the name that the cluster had in the wanted backup; for `latest`, the last name that has any."""
    for name in (cluster.name, *cluster.former_names) if cluster.former_names else ():
        listed = (backup_id for source in _of_line(sources, name, line) for backup_id in list_complete(source, ignore))
        if any(backup_time(name, backup_id) for backup_id in (listed if wanted == LATEST else [wanted])):
            return name
    return cluster.name


def _of_line(sources: Sequence[Source], name: str, line: str) -> list[Source]:
    """Point the sources at a line, and the targets at the directory of a cluster name, if one is given."""
    named = (one.of_cluster(name) if name and isinstance(one, TargetDirectory) else one for one in sources)
    return [source.of_line(line) for source in named]
