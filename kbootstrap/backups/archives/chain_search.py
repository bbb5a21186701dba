"""Find and fetch the chain of changes that leads to a moment, and route around its damaged or missing pieces."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from kbootstrap.agent.backup.config import ROUND_SECONDS
from kbootstrap.agent.storage.names import owns
from kbootstrap.artifacts.store.cache import sha256_of
from kbootstrap.backups.archives.archive import check_archive
from kbootstrap.backups.archives.authenticity import Authenticator
from kbootstrap.backups.archives.chains import Chain, ChainIndex, Route, describe_gaps, saved_states
from kbootstrap.backups.archives.errors import BackupIncomplete, BackupMissing, BackupUnusable
from kbootstrap.backups.archives.moments import Moment, describe_moment, describe_time
from kbootstrap.backups.archives.sources import (
    LATEST,
    FetchedBackup,
    Source,
    backup_time,
    fetch_backup,
    list_copies,
)
from kbootstrap.errors import Advice, KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.backups import BackupCopy
from kbootstrap.facts.installed.changes import MAX_LAG_SECONDS, Segment, parse_segment
from kbootstrap.grouping import grouped
from kbootstrap.transport.parallel import on_all

_MAX_LAG = timedelta(seconds=MAX_LAG_SECONDS)
"""How much older than the newest recorded change the chain for `latest` may be."""
_WAIT = f"changes are saved every {ROUND_SECONDS} s: wait for the next save, and run the command again. Until then, "
_MAX_FAULTS = 10
"""The number of damaged or missing pieces that are listed."""


class ChainSearch:
    """The snapshots and recorded changes of a cluster at some locations. Files are fetched into `directory`."""

    def __init__(
        self, cluster: str, sources: Sequence[Source], directory: Path, authors: Authenticator, emit: Sink
    ) -> None:
        self._authors = authors
        self._cluster, self._sources, self._directory, self._emit = cluster, sources, directory, emit
        self._faults: list[str] = []
        self._sizes = on_all(
            {source.name: source for source in sources}, lambda _name, source: self._list_segments(source)
        )
        names = {name for sizes in self._sizes.values() for name in sizes}
        self._segments = {segment for segment in map(parse_segment, names) if segment}
        self._fetched: dict[Segment, str] = {}
        """The name of the source of each segment that is here."""

    def fetch(self, backup_id: str, moment: Moment | None, *, ask: bool) -> tuple[FetchedBackup, Chain] | None:
        """Fetch a snapshot (`backup_id`, or any for `latest`) and the segments from it to a moment, or the newest.

        Return None if no moment is given and a snapshot has the latest data. Raises BackupUnusable, with the last good
        moment, if the moment cannot be reached; with `ask` also if several clusters have it.
        """
        listed = [(source, copy) for source in self._sources for copy in self._list_snapshots(source)]
        if backup_id not in (LATEST, *(copy.id for _, copy in listed)):
            raise BackupMissing(f"there is no backup {backup_id}", hint="with --to, the backup can be left out")
        # Files are checked when they are fetched; a copy without doubts counts for all.
        ordered = sorted(
            (copy for _, copy in listed if backup_id in (LATEST, copy.id)), key=lambda copy: not copy.doubt
        )
        snapshots = {copy.id: replace(copy, complete=True, verified=None) for copy in ordered}
        if error := several_clusters(snapshots.values(), self._segments, moment):
            if ask:
                raise error
            self._emit(Note(f"{error.message}, and the newest is used:\n{error.output}", level="warning"))
        states = saved_states(snapshots.values(), self._segments) if moment is None else []
        if moment is None and (not states or states[0].name in snapshots):
            return None
        end = datetime.fromtimestamp(states[0].time, UTC) if states else None
        for lenient in (False, True):
            while True:
                index = ChainIndex(snapshots.values(), self._segments, lenient=lenient)
                chain = index.newest_chain() if moment is None else index.chain_to(moment)
                if chain is None or (moment is None and end and end - chain.segments[-1].until > _MAX_LAG):
                    break
                if backup_id == LATEST and (rivals := index.rivals(chain)):
                    raise concurrent_clusters([chain.segments[-1], *rivals], snapshots.values())
                if not self._is_replayable(chain):
                    continue
                name = chain.snapshot.id
                if backup := self._fetch_snapshot(name, [source for source, copy in listed if copy.id == name]):
                    if lenient:
                        cause = chain.snapshot.doubt or "the keys, the recipients or the version changed after it"
                        self._emit(Note(f"this moment needs {name}, and may not restore: {cause}", level="warning"))
                    return backup, Chain(backup.listing, chain.segments)
                del snapshots[name]
            # The last changes arrived while a snapshot was being saved, and there is no earlier one for them.
            best = next((state for state in states if state.name in snapshots), None)
            if best and not best.is_stale and best.time + 1 > states[0].time:
                return None
        raise self._unreachable(snapshots, moment or end or 0)

    def _list_snapshots(self, source: Source) -> list[BackupCopy]:
        copies = list_copies(source, self._report)
        return [copy for copy in copies if backup_time(self._cluster, copy.id)]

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

    def _fetch_snapshot(self, backup_id: str, sources: Sequence[Source]) -> FetchedBackup | None:
        for source in sources:
            try:
                backup = fetch_backup(source, backup_id, self._directory, self._emit)
                check_archive(self._directory, backup_id, self._cluster)
            except KbootstrapError as error:
                self._report(f"{source.name}: {error.message}")
            else:
                return backup
        return None

    def _is_replayable(self, chain: Route) -> bool:
        """Fetch a chain's segments, and return whether all are intact and authentic. The others are forgotten."""
        if not self._fetch_segments(chain.segments):
            return False
        for segment in chain.segments:
            place = self._fetched[segment]
            if fault := self._authors.segment_fault(chain.snapshot.id, self._directory / segment.name, place):
                self._report(f"{place}: {segment.name} {fault}")
                self._segments.remove(segment)
        return self._segments.issuperset(chain.segments)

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
                    self._fetched[segment] = source.name
                else:
                    self._report(f"{source.name}: {segment.name} is {'corrupt' if file.exists() else 'missing'}")
                    file.unlink(missing_ok=True)
        lost = set(segments).difference(self._fetched)
        self._segments -= lost
        return not lost

    def _last_good_chain(self, snapshots: Mapping[str, BackupCopy], until: datetime) -> Route | None:
        """Return the chain that ends last before a time, among those whose segments are intact."""
        while True:
            chain = ChainIndex(snapshots.values(), self._segments).newest_chain(until)
            if chain is None or self._is_replayable(chain):
                return chain

    def _unreachable(self, snapshots: Mapping[str, BackupCopy], moment: Moment) -> BackupUnusable:
        """Return the error for a moment that cannot be restored, with the pieces at fault and the last good moment."""
        if isinstance(moment, int):
            until = max((segment.until for segment in self._segments if segment.last < moment), default=None)
        else:
            until = moment
        current = (copy for copy in snapshots.values() if not copy.snapshot().is_stale)
        offers = [(copy.created, f"pass {copy.id} as the backup, without --to") for copy in current]
        if until and (chain := self._last_good_chain(snapshots, until)):
            end = chain.segments[-1].until
            offers.append((end, f"pass --to {end.astimezone().isoformat(timespec='milliseconds')}"))
        good, option = max((offer for offer in offers if until and offer[0] <= until), default=(None, ""))
        faults = [*self._faults, *(describe_gaps(self._segments, good) if good else ())][:_MAX_FAULTS]
        searched = ", ".join(source.name for source in self._sources) or "no host was reachable"
        disabled = () if any(self._sizes.values()) else ("no changes were recorded: that needs `backup.continuous`",)
        is_recent = isinstance(moment, datetime) and abs(datetime.now(UTC) - moment) < _MAX_LAG
        wait = _WAIT if is_recent and not (faults or disabled) else ""
        return (BackupIncomplete if faults else BackupMissing)(
            f"the backups cannot restore {describe_moment(moment)}",
            output="\n".join((f"looked in: {searched}", *faults, *disabled)),
            hint=f"{wait}the last good moment is {describe_time(good)}: {option}"
            if good
            else Advice("{} shows what can be restored", "backup list"),
        )


def several_clusters(
    snapshots: Collection[BackupCopy], segments: Collection[Segment], moment: Moment | None
) -> BackupUnusable | None:
    """Return an error if more than one cluster has a moment, or any backup if none is given."""
    ordered = sorted(snapshots, key=lambda snapshot: snapshot.created)
    heir = next(
        (snapshot.cluster_uid for snapshot in ordered if snapshot.cluster_uid and owns(snapshot.cluster_uid, "")), ""
    )
    clusters, lines = grouped(ordered, lambda snapshot: snapshot.cluster_uid or heir), []
    for uid, own in clusters.items() if len(clusters) > 1 else ():
        latest = saved_states(own, ())[0].name
        index, newest = ChainIndex(own, segments), next(snapshot for snapshot in own if snapshot.id == latest)
        chain = index.newest_chain() if moment is None else index.chain_to(moment)
        until, arguments = newest.created, newest.id
        if chain and moment is not None:
            arguments = f"{chain.snapshot.id} --to {moment if isinstance(moment, int) else moment.isoformat()}"
        elif chain and chain.segments[-1].until > until:
            until, arguments = chain.segments[-1].until, f"{chain.snapshot.id} --to {chain.segments[-1].last}"
        if chain or moment is None:
            period = f"from {describe_time(own[0].created)} to {describe_time(until)}"
            lines.append(f"cluster {uid or 'without an ID'}, {newest.keys} keys, {period}: {arguments}")
    if len(lines) <= 1:
        return None
    return BackupUnusable(
        "there are backups of several clusters with this name",
        output="\n".join(lines),
        hint=Advice(
            "add the arguments of the right one; if `up` has created a new cluster on the hosts, first run {}", "reset"
        ),
    )


def concurrent_clusters(segments: Sequence[Segment], snapshots: Collection[BackupCopy]) -> BackupUnusable:
    """Return the error for several etcd clusters that have recorded changes under one name at the same time."""
    lines = []
    for cluster_id, last in {
        segment.cluster_id: segment for segment in sorted(segments, key=lambda segment: segment.until)
    }.items():
        bases = (
            snapshot for snapshot in snapshots if snapshot.cluster_id == cluster_id and snapshot.revision <= last.last
        )
        base = max(bases, key=lambda snapshot: snapshot.created, default=None)
        arguments = f"{base.id} --to {last.last}" if base else "it has no snapshot"
        lines.append(f"etcd cluster {cluster_id} on {last.host}, until {describe_time(last.until)}: {arguments}")
    return BackupUnusable(
        "several etcd clusters were running under this name: abandoned hosts, or a restored copy",
        output="\n".join(lines),
        hint=Advice(
            "pass the backup and --to of the right one; {} shows the running cluster's revision", "etcd status"
        ),
    )
