"""Find the line of backups that a selection means: the original's, or that of a fork."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path

from kbootstrap.agent.storage.names import fork_of
from kbootstrap.agent.storage.signatures import UNSIGNED
from kbootstrap.backups.archives.line_choice import Line, choose_line, line_at
from kbootstrap.backups.archives.moments import Moment
from kbootstrap.backups.archives.sources import LATEST, DirectoryPath, HostDirectory, Source, backup_time
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.backups import Location
from kbootstrap.facts.installed.changes import parse_segment
from kbootstrap.facts.installed.membership import MEMBERSHIP_FACTS
from kbootstrap.hosts.connect import connect_unidentified
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.hosts.identity import identify
from kbootstrap.model.cluster import Cluster, holder_addresses
from kbootstrap.model.forks import describe_line
from kbootstrap.transport.parallel import on_all


def with_hosts_lineage(cluster: Cluster, origin: str | None) -> Cluster:
    """For a command that is no operation: add the lineage that the reachable hosts have recorded.

    They are not queried for a directory on this machine that has no fork's backups.
    """
    places = (None, *cluster.settings.backup.targets, *(host.name for host in cluster.etcd_members))
    if origin not in places and not DirectoryPath(Path(str(origin)).expanduser()).forks():
        return cluster
    with connect_unidentified(cluster, cluster.etcd_members) as (connections, _):
        facts = gather_facts_over(cluster, connections, lambda _host: MEMBERSHIP_FACTS).seen
    return replace(cluster, forks=identify(cluster, facts).identity.forks)


def select_line(
    cluster: Cluster,
    backup_id: str,
    moment: Moment | None,
    sources: Sequence[Source],
    signers: Collection[str],
    emit: Sink,
) -> str:
    """Return the line of a named backup, or else the cluster's own. Raises BackupUnusable if it cannot be told.

    The sources are searched only if the hosts belong to no line yet.
    """
    if backup_id != LATEST:
        return fork_of(backup_id)
    if cluster.forks is not None:
        return line_at(cluster.forks, moment)

    def read_forks(_name: str, source: Source) -> Sequence[str] | None:
        try:
            return source.forks()
        except KbootstrapError as error:
            if len(sources) == 1:
                raise
            emit(Note(f"{source.name} is not searched for forks: {error.message}", level="warning"))
            return None

    forks = on_all({source.name: source for source in sources}, read_forks)
    if not (found := {fork for own in forks.values() for fork in own or ()}):
        return ""
    readable = [source for source in sources if forks[source.name] is not None]
    lines = [_read_line(cluster.name, fork, readable, signers, emit) for fork in ("", *sorted(found))]
    lines = [line for line in lines if line.snapshots]
    return choose_line(lines, holder_addresses(cluster).values(), moment) if lines else ""


def _read_line(cluster: str, fork: str, sources: Sequence[Source], signers: Collection[str], emit: Sink) -> Line:
    """Read a line. Raises KbootstrapError: without a part of its backups, a line would seem to have ended earlier."""
    trusted = {*signers} - {UNSIGNED} if fork else signers  # there were no forks before there were signatures

    def read(_name: str, source: Source) -> Line:
        copies = Location(records=dict(source.records())).copies(trusted, is_host=isinstance(source, HostDirectory))
        listed = [copy for copy in copies if backup_time(cluster, copy.id)]
        own = [replace(copy, complete=True) for copy in listed if not copy.author.fault]
        if listed and not own:
            text = f"not used: {listed[0].id} and all else of {describe_line(fork)} at {source.name}"
            emit(Note(f"{text}: {listed[0].author.fault}", level="warning"))
        return Line(fork, own, [*filter(None, map(parse_segment, source.segments()))])

    parts = on_all({source.name: source.of_line(fork) for source in sources}, read).values()
    snapshots = {copy.id: copy for part in parts for copy in part.snapshots}
    return Line(fork, [*snapshots.values()], {segment for part in parts for segment in part.segments})
