"""`access list` and `access revoke`."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace

from kbootstrap.engine.journal import JournalEntry, append_to_journals, current_time
from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import CheckFailed, HostsFailed, InvalidInput, KbootstrapError
from kbootstrap.facts.installed.runs import ACCESS_JOURNAL
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.validation.schema_errors import did_you_mean
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.access.issued import IssuedKubeconfig
from kbootstrap.workflows.access.store import Records, read_records, write_bindings, write_locally, write_to_hosts
from kbootstrap.workflows.hosts.access import connect_reachable
from kbootstrap.workflows.hosts.gather import with_short_timeout

UNRECORDED = "kubeconfigs from kbootstrap 0.3 or earlier are not recorded; only `kbootstrap rotate ca` ends them"


@dataclass(frozen=True, slots=True)
class Revocation:
    """The kubeconfigs of a name that are now revoked, those that still work, and the hosts that lack the record."""

    revoked: tuple[IssuedKubeconfig, ...]
    irrevocable: tuple[IssuedKubeconfig, ...]
    unrecorded: tuple[str, ...]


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
        return _read(cluster, connections)


def revoke(cluster: Cluster, name: str) -> Revocation:
    """Revoke the kubeconfigs of a user, or the one with this ID or identity.

    Raises InvalidInput if there is none, and CheckFailed if the revocation could only be recorded for later.
    """
    with connect_control_planes(cluster) as connections:
        found = _read(cluster, connections)
        known = found.unexpired()
        named = [record for record in known if name in (record.user, record.id, record.identity)]
        if not named:
            suggestion = did_you_mean(name, [record.user for record in known])
            hint = f"did you mean {suggestion!r}?" if suggestion else f"see `kbootstrap access list`; {UNRECORDED}"
            raise InvalidInput(f"no unexpired kubeconfig has the user or ID {name!r}", hint=hint)
        now = current_time()
        revoked = tuple(replace(record, revoked=record.revoked or now) for record in named if record.revocable)
        write_locally(cluster, revoked)
        stored = write_to_hosts(connections, found, revoked)
        try:
            write_bindings(connections, found, revoked)
        except KbootstrapError as error:
            record_in_history(connections, f"access revoke {name}", len(revoked), error.message)
            raise CheckFailed(
                f"{name} is not revoked yet: {error.message}",
                output=error.output,
                hint="when the API works, run this command again or `kbootstrap up`; see `kbootstrap status`",
            ) from error
        if any(found.is_bound(record) or record not in known for record in revoked):
            record_in_history(connections, f"access revoke {name}", len(revoked))
    irrevocable = tuple(record for record in named if not record.revocable and found.state(record) == "valid")
    return Revocation(
        revoked, irrevocable, tuple(host.name for host in cluster.control_planes if host.name not in stored)
    )


def record_in_history(connections: Mapping[str, Connection], command: str, changes: int, error: str = "") -> None:
    """Add an entry to what `history` shows."""
    owner = new_owner(command)
    entry = JournalEntry(owner.run, owner.since, owner.who, command, "failed" if error else "ok", changes, error=error)
    append_to_journals(connections, entry, journal=ACCESS_JOURNAL)


def _read(cluster: Cluster, connections: Mapping[str, Connection]) -> Records:
    found = read_records(cluster, connections)
    if not found.ca_keys:
        raise CheckFailed(
            "the cluster CA cannot be read from any control-plane host",
            hint="see `kbootstrap status`; if the cluster does not exist yet, create it with `kbootstrap up`",
        )
    return found
