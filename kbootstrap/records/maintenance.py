"""Read and change the record of the hosts that are in maintenance."""

import json
from collections.abc import Collection, Mapping, Sequence

from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.maintenance import (
    MAINTENANCE,
    RECORD_FILE,
    Maintenance,
    MaintenanceRecord,
    newest_record,
)
from kbootstrap.formats import to_value
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.steps.step import write_file
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


def read_record(cluster: Cluster, connections: Mapping[str, Connection]) -> MaintenanceRecord:
    """Return the record. Raises PreflightFailed if all its copies are damaged."""
    facts = gather_facts_over(cluster, _holders(cluster, connections), lambda _host: (MAINTENANCE,)).seen
    return readable_record(facts)


def readable_record(facts: Mapping[str, Facts]) -> MaintenanceRecord:
    """Return the newest copy of the record in the hosts' facts. Raises PreflightFailed if all are damaged."""
    record = newest_record(facts.values())
    if not record.serial and (damaged := [name for name, facts in facts.items() if facts[MAINTENANCE] is None]):
        raise PreflightFailed(
            f"cannot tell which hosts are in maintenance: {RECORD_FILE} is damaged on {', '.join(damaged)}",
            hint="delete it there, then run `kbootstrap node drain` again for each host that is in maintenance",
        )
    return record


def record_maintenance(cluster: Cluster, connections: Mapping[str, Connection], entry: Maintenance) -> None:
    """Add a host to the record, or replace its entry. The caller holds the lock."""
    record = read_record(cluster, connections)
    others = (other for other in record.hosts if other.host != entry.host)
    _write(cluster, connections, MaintenanceRecord(record.serial + 1, (*others, entry)))


def end_maintenance(cluster: Cluster, connections: Mapping[str, Connection], names: Collection[str]) -> None:
    """Remove hosts from the record, if it has them. The caller holds the lock."""
    record = read_record(cluster, connections)
    others = tuple(entry for entry in record.hosts if entry.host not in names)
    if others != record.hosts:
        _write(cluster, connections, MaintenanceRecord(record.serial + 1, others))


def _holders(cluster: Cluster, connections: Mapping[str, Connection]) -> dict[str, Connection]:
    return {name: connection for name, connection in connections.items() if not cluster.host(name).is_only_worker}


def _write(cluster: Cluster, connections: Mapping[str, Connection], record: MaintenanceRecord) -> None:
    write = write_file(RECORD_FILE, f"{json.dumps(to_value(record))}\n".encode(), 0o644, "root", "root")
    # A freshly installed machine has no state directory, and creating it would mark the machine as kbootstrap's.
    script = sh(t"set -e\n[ -d {RECORD_FILE.parent} ] || exit 0\n{write}\nsync {RECORD_FILE} {RECORD_FILE.parent}")
    on_all(
        _holders(cluster, connections),
        lambda _name, host: host.run_script(script).require(f"could not write {RECORD_FILE}"),
    )


def require_in_service(facts: Mapping[str, Facts], names: Collection[str]) -> None:
    """Raise PreflightFailed if one of these hosts is in maintenance, as after a drain that held the lock."""
    if entries := [entry for entry in newest_record(facts.values()).hosts if entry.host in names]:
        raise maintenance_error(entries)


def maintenance_error(entries: Sequence[Maintenance]) -> PreflightFailed:
    """Return the error for a run that would have to change these hosts."""
    problems = [Problem(f"{entry.host} was drained by {entry.who}", hint=entry.advice) for entry in entries]
    return PreflightFailed("this command cannot change hosts that are in maintenance", problems)
