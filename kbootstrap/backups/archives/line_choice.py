"""Choose between the backups of a cluster and those of its forks. Pure logic."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from kbootstrap.backups.archives.chains import ChainIndex, saved_states
from kbootstrap.backups.archives.errors import BackupUnusable
from kbootstrap.backups.archives.moments import REVISION, Moment, describe_time
from kbootstrap.components.etcd.members import BUMP_REVISION
from kbootstrap.facts.installed.backups import BackupCopy
from kbootstrap.facts.installed.changes import Segment
from kbootstrap.grouping import named
from kbootstrap.model.forks import Lineage, describe_line, line_of

_ALWAYS = datetime.fromtimestamp(0, UTC)


@dataclass(frozen=True, slots=True)
class Line:
    """What was found of the backups of one cluster: the original, or a fork. It has at least one snapshot."""

    id: str
    snapshots: Sequence[BackupCopy]
    segments: Collection[Segment] = ()

    @property
    def forks(self) -> Lineage:
        return next((copy.forks for copy in self.snapshots if line_of(copy.forks) == self.id), ())

    @property
    def began(self) -> datetime:
        return self.forks[0].began if self.forks else _ALWAYS

    @property
    def written(self) -> datetime:
        """The time of its last snapshot or change."""
        return max(*(copy.created for copy in self.snapshots), *(segment.until for segment in self.segments), _ALWAYS)

    def arguments(self, moment: Moment | None) -> str:
        """Return the arguments of `restore` for a moment, or for its latest data; empty if it lacks the moment."""
        index = ChainIndex(self.snapshots, self.segments)
        if moment is not None:
            to = f"{REVISION}{moment}" if isinstance(moment, int) else moment.isoformat()
            return f"{chain.snapshot.id} --to {to}" if (chain := index.chain_to(moment)) else ""
        newest = saved_states(self.snapshots, ())[0]
        if (chain := index.newest_chain()) and chain.segments[-1].until.timestamp() > newest.time:
            return f"{chain.snapshot.id} --to {REVISION}{chain.segments[-1].last}"
        return newest.name


def line_at(forks: Lineage, moment: Moment | None) -> str:
    """Return the line that has a moment of a cluster's past: its own, or that of the ancestor of that time."""
    if isinstance(moment, int):
        return next((fork.id for fork in forks if moment >= fork.revision + BUMP_REVISION), "")
    return next((fork.id for fork in forks if moment is None or moment >= fork.began), "")


def choose_line(lines: Sequence[Line], addresses: Collection[str], moment: Moment | None) -> str:
    """Choose for hosts that belong to no line yet, and have these addresses. Raises BackupUnusable if in doubt.

    The line that wrote last wins if it is the successor of all others, or if the addresses are those of its hosts.
    A copy for a test is no successor, even if the original was lost before its next backup.
    """
    hosts, having = _hosts_by_line(lines), [line for line in lines if moment is not None and line.arguments(moment)]
    if len(having) == 1:
        return having[0].id
    lines = having or lines
    last = max(lines, key=lambda line: line.written)
    here = {line.id for line in lines if not {*hosts.get(line.id, {}).values()}.isdisjoint(addresses)}
    beside = {line_of(last.forks[1:])} if last.forks and last.forks[0].beside_parent else set()
    rivals = {line.id for line in lines if line.written >= last.began or line.id in beside} - {last.id}
    if not rivals or (last.id in here and here.isdisjoint(rivals)):
        return last.id if having or moment is None else line_at(last.forks, moment)
    shown = [line for line in lines if line.id in {last.id, *rivals}]
    raise BackupUnusable(
        "there are backups of several clusters that were restored from one another, and more than one may be yours",
        output="\n".join(_describe(line, hosts.get(line.id, {}), moment if having else None) for line in shown),
        hint="add the arguments of the right one",
    )


def _hosts_by_line(lines: Sequence[Line]) -> dict[str, Mapping[str, str]]:
    """Return the last known hosts of each line: those that it began with, or had when a fork of it began."""
    hosts: dict[str, Mapping[str, str]] = {}
    for line in sorted(lines, key=lambda line: line.began):
        for fork in line.forks[:1]:
            hosts[line.id] = fork.hosts
            hosts |= {line_of(line.forks[1:]): fork.parent_hosts} if fork.parent_hosts else {}
    return hosts


def _describe(line: Line, hosts: Mapping[str, str], moment: Moment | None) -> str:
    places = [f"{name} ({address})" for name, address in hosts.items()] or sorted({one.host for one in line.snapshots})
    origin = f", restored from {describe_line(line_of(line.forks[1:]))} at {describe_time(line.began)}"
    return (
        f"{describe_line(line.id)} on {named(places)}{origin if line.forks else ''},"
        f" last written at {describe_time(line.written)}: {line.arguments(moment)}"
    )
