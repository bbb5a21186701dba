"""`restore --undo`: return etcd to its state before a restore, whether or not the restore finished."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime

from kbootstrap.components.control_plane import etcd
from kbootstrap.engine.lock import LockOwner
from kbootstrap.errors import PreflightFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.pki import gather_pki
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.ca import Pki
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import Run, execute_plan
from kbootstrap.workflows.converge.dry_run import start_run
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.hosts.access import connect_hosts
from kbootstrap.workflows.hosts.restore_record import DONE, IN_PROGRESS, RECORD_FACTS, RestoreRecord, read_record
from kbootstrap.workflows.planning.planner import InitialFacts, gather_initial_facts
from kbootstrap.workflows.restore.planner import plan_restore
from kbootstrap.workflows.restore.restore import delete_leader_leases, finish, restart_system_workloads, start_cluster
from kbootstrap.workflows.restore.steps import UNDONE

STALE_WATCH_WARNING = (
    "pods that watch the API (operators, ingress controllers, metrics) may receive no updates until they"
    " restart: kubectl --namespace=NAMESPACE rollout restart deployment,daemonset,statefulset"
)
"""Such clients have seen revisions newer than the current one and wait for later ones. The API server accepts such a
watch, and client-go does not list again after a refused connection (reflector.go, isWatchErrorRetriable).
"""


@dataclass(frozen=True, slots=True)
class PreparedUndo:
    """A `restore --undo` that is ready to start: the hosts are connected, and a quorum has etcd's previous data."""

    cluster: Cluster
    connections: Mapping[str, Connection]
    looks: Mapping[str, InitialFacts]
    pki: Pki
    record: RestoreRecord
    ended: bool
    """Whether the restore had finished, in which case everything written since is lost."""
    run: Run


@contextmanager
def prepare_undo(cluster: Cluster, owner: LockOwner, emit: Sink, *, dry_run: bool = False) -> Iterator[PreparedUndo]:
    """Find etcd's data from before the restore. Raises PreflightFailed if fewer than a quorum of members have it."""
    with connect_hosts(cluster) as connections, start_run(cluster, connections, owner, emit, dry_run=dry_run) as run:
        looks = gather_initial_facts(cluster, connections, dict.fromkeys(connections, RECORD_FACTS))
        seen = {name: look.facts for name, look in looks.items()}
        record, ended = _record(seen)
        _require_quorum(cluster, connections, record)
        pki = gather_pki(cluster, seen, datetime.now(UTC))
        if pki is None:
            raise PreflightFailed("cannot undo the restore: no host has the CA keys of the former cluster")
        yield PreparedUndo(cluster, connections, looks, pki, record, ended, run)


def _record(seen: Mapping[str, Facts]) -> tuple[RestoreRecord, bool]:
    """Find the restore to undo, and whether it had finished. Raises PreflightFailed."""
    for path in (IN_PROGRESS, DONE):
        if records := [record for facts in seen.values() if (record := read_record(facts, path))]:
            return max(records, key=lambda record: record.began), path == DONE  # abandoned hosts have older ones
    raise PreflightFailed("no restore was started on these hosts; there is nothing to undo")


def _require_quorum(cluster: Cluster, connections: Mapping[str, Connection], record: RestoreRecord) -> None:
    """Raise PreflightFailed unless a majority of etcd members have their pre-restore data, moved aside or in place."""
    directory = record.aside
    test = f"[ -d {directory}/member ] || {{ [ ! -e {directory}/moved ] && [ -d {etcd.DATA}/member ]; }}"
    members = [host.name for host in cluster.etcd_members]
    holders = [name for name in members if connections[name].run(test).ok]
    if len(holders) <= len(members) // 2:
        raise PreflightFailed(
            f"cannot undo the restore: data from before the restore is on {len(holders)} of {len(members)} members,"
            " which is not a quorum of etcd; nothing was changed"
        )


def undo(ready: PreparedUndo) -> None:
    """Roll etcd back to its data from before the restore. After any interruption, running it again resumes."""
    plan_ctx = plan_restore(ready, builtin_playbook("restore-undo"))
    execute_plan(ready.cluster, ready.connections, plan_ctx, ready.run)
    delete_leader_leases(ready.cluster, ready.connections, ready.run.emit)
    start_cluster(ready.cluster, ready.connections, ready.run)
    restart_system_workloads(ready.cluster, ready.connections, ready.run.emit)
    finish(ready.cluster, ready.connections, UNDONE)
    ready.run.emit(Note(STALE_WATCH_WARNING, level="warning"))
