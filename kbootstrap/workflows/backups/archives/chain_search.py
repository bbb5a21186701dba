"""Find and fetch the chain of changes that leads to a moment, and route around its damaged or missing pieces."""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path

from kbootstrap.artifacts.store.cache import sha256_of
from kbootstrap.errors import Advice, KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.changes import MAX_LAG_SECONDS, Segment, parse_segment
from kbootstrap.workflows.backups.archives.archive import check_archive, read_listing
from kbootstrap.workflows.backups.archives.chains import Chain, ChainIndex
from kbootstrap.workflows.backups.archives.errors import BackupIncomplete, BackupMissing, BackupUnusable
from kbootstrap.workflows.backups.archives.manifest import Listing
from kbootstrap.workflows.backups.archives.moments import Moment, describe_moment, describe_time
from kbootstrap.workflows.backups.archives.sources import (
    LATEST,
    FetchedBackup,
    Source,
    backup_time,
    fetch_backup,
    list_complete,
)
from kbootstrap.workflows.hosts.parallel import on_all

_MAX_LAG = timedelta(seconds=MAX_LAG_SECONDS)
"""How much older than the newest recorded change the chain for `latest` may be."""
_MAX_FAULTS = 10
"""The number of damaged or missing pieces that are listed."""


class ChainSearch:
    """The snapshots and recorded changes of a cluster at some locations. Files are fetched into `directory`."""

    def __init__(self, cluster: str, sources: Sequence[Source], directory: Path, emit: Sink) -> None:
        self._cluster, self._sources, self._directory, self._emit = cluster, sources, directory, emit
        self._faults: list[str] = []
        self._sizes = on_all({source.name: source for source in sources}, lambda _name, one: self._list_segments(one))
        names = {name for sizes in self._sizes.values() for name in sizes}
        self._segments = {segment for segment in map(parse_segment, names) if segment}
        self._fetched: set[Segment] = set()

    def fetch(self, backup_id: str, moment: Moment | None) -> tuple[FetchedBackup, Chain] | None:
        """Fetch a snapshot (`backup_id`, or any for `latest`) and the segments from it to a moment, or the newest.

        Return None if no moment is given and no change is newer than the newest snapshot. Raises BackupUnusable, with
        the last good moment, if the moment cannot be reached.
        """
        end = max((segment.until for segment in self._segments), default=None)
        if moment is None and end is None:
            return None
        listed = [(source, name) for source in self._sources for name in list_complete(source, self._emit)]
        times = {name: time for _, name in listed if (time := backup_time(self._cluster, name))}
        if backup_id not in (LATEST, *times):
            raise BackupMissing(f"there is no backup {backup_id}", hint="with --to, the backup can be left out")
        if moment is None and end and any(time + timedelta(seconds=1) > end for time in times.values()):
            return None
        start = min((segment.since.replace(microsecond=0) for segment in self._segments), default=None)
        wanted = {name for name, time in times.items() if start and time >= start and backup_id in (LATEST, name)}
        copies = {name: [source for source, found in listed if found == name] for name in wanted}
        snapshots = {name: listing for name in copies if (listing := self._read_listing(name, copies[name]))}
        while True:
            index = ChainIndex(snapshots.values(), self._segments)
            chain = index.newest_chain() if moment is None else index.chain_to(moment)
            if chain is None or (moment is None and end and end - chain.segments[-1].until > _MAX_LAG):
                raise self._unreachable(snapshots, times, moment or end or 0)
            if backup_id == LATEST and (rivals := index.rivals(chain)):
                raise _ambiguous([chain.segments[-1], *rivals], snapshots.values())
            if not self._fetch_segments(chain.segments):
                continue
            if backup := self._fetch_snapshot(chain.snapshot.id, copies[chain.snapshot.id]):
                return backup, chain
            del snapshots[chain.snapshot.id], times[chain.snapshot.id]

    def _list_segments(self, source: Source) -> Mapping[str, int]:
        try:
            return source.segments()
        except KbootstrapError as error:
            if len(self._sources) == 1:  # its snapshot alone would be taken for the latest state
                raise
            self._report(f"the recorded changes at {source.name} are left out: {error.message}")
            return {}

    def _report(self, fault: str) -> None:
        self._faults.append(fault)
        if len(self._faults) <= _MAX_FAULTS:
            self._emit(Note(fault, level="warning"))

    def _read_listing(self, backup_id: str, sources: Sequence[Source]) -> Listing | None:
        for source in sources:
            file = self._directory / f"{backup_id}.json"
            file.unlink(missing_ok=True)
            try:
                source.fetch(file.name, file)
                return read_listing(self._directory, backup_id)
            except KbootstrapError as error:
                self._report(f"{source.name}: {error.message}")
        return None

    def _fetch_snapshot(self, backup_id: str, sources: Sequence[Source]) -> FetchedBackup | None:
        for source in sources:
            try:
                backup = fetch_backup(source, backup_id, self._directory, self._emit)
                check_archive(self._directory, backup_id, self._cluster)
            except BackupUnusable as error:
                self._report(f"{source.name}: {error.message}")
            else:
                return backup
        return None

    def _fetch_segments(self, segments: Sequence[Segment]) -> bool:
        """Fetch an intact copy of each segment, and return whether all have one. The others are forgotten."""
        for source in self._sources:
            sizes = self._sizes[source.name]
            due = [segment for segment in segments if segment not in self._fetched and segment.name in sizes]
            if due:
                source.fetch_segments({segment.name: sizes[segment.name] for segment in due}, self._directory)
            for segment in due:
                file = self._directory / segment.name
                if file.exists() and sha256_of(file).startswith(segment.digest):
                    self._fetched.add(segment)
                else:
                    self._report(f"{source.name}: {segment.name} is {'corrupt' if file.exists() else 'missing'}")
                    file.unlink(missing_ok=True)
        lost = set(segments) - self._fetched
        self._segments -= lost
        return not lost

    def _last_good_chain(self, snapshots: Mapping[str, Listing], until: datetime) -> Chain | None:
        """Return the chain that ends last before a time, among those whose segments are intact."""
        while True:
            chain = ChainIndex(snapshots.values(), self._segments).newest_chain(until)
            if chain is None or self._fetch_segments(chain.segments):
                return chain

    def _unreachable(
        self, snapshots: Mapping[str, Listing], times: Mapping[str, datetime], moment: Moment
    ) -> BackupUnusable:
        """Return the error for a moment that cannot be restored, with the pieces at fault and the last good moment."""
        if isinstance(moment, int):
            until = max((one.until for one in self._segments if one.last < moment), default=None)
        else:
            until = moment
        offers = [(time, f"pass {name} as the backup, without --to") for name, time in times.items()]
        if until and (chain := self._last_good_chain(snapshots, until)):
            end = chain.segments[-1].until
            offers.append((end, f"pass --to {end.astimezone().isoformat(timespec='milliseconds')}"))
        good, option = max((offer for offer in offers if until and offer[0] <= until), default=(None, ""))
        faults = [*self._faults, *(ChainIndex((), self._segments).gaps(good) if good else ())][:_MAX_FAULTS]
        searched = ", ".join(source.name for source in self._sources) or "no host was reachable"
        disabled = () if any(self._sizes.values()) else ("no changes were recorded: that needs `backup.continuous`",)
        return (BackupIncomplete if faults else BackupMissing)(
            f"the backups cannot restore {describe_moment(moment)}",
            output="\n".join((f"looked in: {searched}", *faults, *disabled)),
            hint=f"the last good moment is {describe_time(good)}: {option}"
            if good
            else Advice("{} shows what can be restored", "backup list"),
        )


def _ambiguous(segments: Sequence[Segment], snapshots: Collection[Listing]) -> BackupUnusable:
    """Return the error for several etcd clusters that have recorded changes under one name at the same time."""
    lines = []
    for cluster_id, last in {one.cluster_id: one for one in sorted(segments, key=lambda one: one.until)}.items():
        bases = (one for one in snapshots if one.cluster_id == cluster_id and one.revision <= last.last)
        base = max(bases, key=lambda one: one.made, default=None)
        arguments = f"{base.id} --to {last.last}" if base else "it has no snapshot"
        lines.append(f"etcd cluster {cluster_id} on {last.host}, until {describe_time(last.until)}: {arguments}")
    return BackupUnusable(
        "several etcd clusters were running under this name: abandoned hosts, or a restored copy",
        output="\n".join(lines),
        hint=Advice(
            "pass the backup and --to of the right one; {} shows the running cluster's revision", "etcd status"
        ),
    )
