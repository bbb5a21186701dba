"""Whether backups have changes that a surviving etcd member lacks. File names tell, so no key is needed."""

from collections.abc import Sequence
from datetime import datetime, timedelta

from kbootstrap.backups.archives.sources import Source, backup_time, list_complete
from kbootstrap.backups.restore.survivors import Survivor
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.changes import MAX_LAG_SECONDS, parse_segment

_MARGIN = timedelta(seconds=MAX_LAG_SECONDS)
"""For clocks that differ, and recorders that lag."""


def newer_backups(cluster: str, survivor: Survivor, sources: Sequence[Source], emit: Sink) -> str:
    """Say where backups are newer than the survivor's data, and by how much; empty if they are not known to be."""
    for source in sources:
        try:
            if found := _newer_at(cluster, survivor, source, emit):
                return f"{source.name} has {found}"
        except KbootstrapError as error:
            emit(Note(f"{source.name} is not checked for newer backups: {error.message}", level="warning"))
    return ""


def _newer_at(cluster: str, survivor: Survivor, source: Source, emit: Sink) -> str:
    segments = [segment for segment in map(parse_segment, source.segments()) if segment]
    times: list[datetime] = [segment.until for segment in segments]
    recent = max(times, default=survivor.written) - _MARGIN  # a recreated cluster has the same ID as its predecessor
    own = (one.last for one in segments if one.until > recent and int(one.cluster_id, 16) == survivor.log.cluster)
    if 0 < survivor.revision < (revision := max(own, default=0)):
        return f"changes up to revision {revision}, {revision - survivor.revision} more than {survivor.host}"
    times += filter(None, (backup_time(cluster, name) for name in list_complete(source, emit)))
    newest = max(times, default=survivor.written)
    return f"data from {newest:%Y-%m-%d %H:%M:%S} UTC" if newest > survivor.written + _MARGIN else ""
