"""The errors for backups of several clusters under one name, with the arguments that select each."""

from collections.abc import Collection, Sequence

from kbootstrap.agent.storage.names import owns
from kbootstrap.backups.archives.chains import ChainIndex, saved_states
from kbootstrap.backups.archives.errors import BackupUnusable
from kbootstrap.backups.archives.moments import Moment, describe_time
from kbootstrap.errors import Advice
from kbootstrap.facts.installed.backups import BackupCopy
from kbootstrap.facts.installed.changes import Segment
from kbootstrap.grouping import grouped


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
