"""`backup schedule`: when hosts take backups."""

from kbootstrap.errors import InvalidInput
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.step import quote
from kbootstrap.workflows.backups.hosts import etcd_hosts
from kbootstrap.workflows.timers import calendar_expression

_NEXT = "Next elapse: "


def check_schedule(cluster: Cluster, schedule: str, emit: Sink) -> str:
    """Return the schedule's next run according to a host's systemd. Raises InvalidInput if systemd rejects it."""
    wanted = calendar_expression(schedule)
    with etcd_hosts(cluster, emit) as connections:
        host = next(iter(connections.values()))
        result = host.run(f"LC_ALL=C systemd-analyze calendar -- {quote(wanted)}")
    if not result.ok:
        raise InvalidInput(f"{schedule!r} is not a calendar event: {result.errors}", hint="see man systemd.time")
    return next((line.strip().removeprefix(_NEXT) for line in result.text.splitlines() if _NEXT in line), "never")
