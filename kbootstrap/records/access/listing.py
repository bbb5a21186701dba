"""`access list`, and what it shares with the commands that issue and revoke kubeconfigs."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from kbootstrap.engine.journal import JournalEntry, append_to_journals
from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import Advice, CheckFailed, HostsFailed
from kbootstrap.facts.installed.runs import ACCESS_JOURNAL
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.hosts.gather import with_short_timeout
from kbootstrap.model.cluster import Cluster
from kbootstrap.records.access.enforcement import still_allowed
from kbootstrap.records.access.store import Records, read_records
from kbootstrap.transport.connection import Connection

UNRECORDED = "kubeconfigs from kbootstrap 0.3 or earlier are not recorded; only `kbootstrap rotate ca` ends them"


@contextmanager
def connect_control_planes(cluster: Cluster) -> Iterator[Mapping[str, Connection]]:
    """Connect to the reachable control-plane hosts. Raises HostsFailed if there is none."""
    with connect_reachable(with_short_timeout(cluster), cluster.control_planes) as (connections, failures):
        if not connections:
            raise HostsFailed("no control-plane host can be reached", list(failures.values()))
        yield connections


def list_kubeconfigs(cluster: Cluster) -> Records:
    """Read the records of the cluster's kubeconfigs. Raises CheckFailed if no host has a cluster."""
    with connect_control_planes(cluster) as connections:
        records = require_records(cluster, connections)
        allowed = still_allowed(cluster, connections, [record for record in records.unexpired() if record.revoked])
    return replace(records, cached=frozenset().union(*allowed.values()))


def record_in_history(connections: Mapping[str, Connection], command: str, changes: int, error: str = "") -> None:
    """Add an entry to what `history` shows."""
    owner = new_owner(command)
    entry = JournalEntry(owner.run, owner.since, owner.who, command, "failed" if error else "ok", changes, error=error)
    append_to_journals(connections, entry, journal=ACCESS_JOURNAL)


def require_records(cluster: Cluster, connections: Mapping[str, Connection]) -> Records:
    """Read the records of the cluster's kubeconfigs over these connections. Raises CheckFailed without a CA."""
    records = read_records(cluster, connections)
    if not records.ca_keys:
        raise CheckFailed(
            "the cluster CA cannot be read from any control-plane host",
            hint=Advice("see {}; if the cluster does not exist yet, create it with {}", "status", "up"),
        )
    return records
