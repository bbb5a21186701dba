"""Back up the volumes of the local-path add-on on demand, and read the results of the hosts' last runs."""

from collections.abc import Mapping, Sequence

from kbootstrap.components.cluster.volume_backup import RUN_SECONDS, SCRIPT
from kbootstrap.components.control_plane.backup import BUSY_EXIT_CODE
from kbootstrap.errors import Advice, CommandFailed, Locked
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.volume_backups import LastVolumeRun, VolumeRun
from kbootstrap.model.cluster import Cluster, backs_up_volumes
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.access import connect_reachable, require_all
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.hosts.phases import reported_phase
from kbootstrap.workflows.operation.run import Run

_NOT_FOUND = 127
_LOG_PREFIX = "volume-backup: "


def back_up_volumes(run: Run, hosts: Sequence[str]) -> None:
    """Back up the volumes of these hosts in parallel. Raises an error afterward if a host or a volume has failed."""
    reached = {name: run.connections[name] for name in hosts if name in run.connections}
    on_all(reached, lambda _name, connection: _back_up(connection, run.emit))
    unreachable = {name: run.unreachable[name] for name in hosts if name not in reached}
    require_all(unreachable, "their volumes were not backed up: fix access to them")


def _back_up(connection: Connection, emit: Sink) -> None:
    host = connection.name
    with reported_phase(emit, "volumes", host):
        result = connection.run(f"{SCRIPT} run", timeout=RUN_SECONDS)
        lines = [line.removeprefix(_LOG_PREFIX) for line in result.errors.splitlines()]
        if result.exit_code == BUSY_EXIT_CODE:
            raise Locked(lines[-1], host=host, hint="wait until it has finished")
        if result.exit_code == _NOT_FOUND:
            raise CommandFailed(
                "the volume backup script is not installed yet", host=host, hint=Advice("{} installs it", "up")
            )
        if not result.ok:
            hint = Advice("earlier backups are not affected: {}", "backup list")
            raise CommandFailed("not all volumes were backed up", host=host, output="\n".join(lines), hint=hint)
        for line in lines:
            emit(Note(line, host))


def last_volume_runs(cluster: Cluster, emit: Sink) -> Mapping[str, VolumeRun]:
    """Read the result of the last volume backup of each reachable host that has one."""
    hosts = [host for host in cluster.nodes if backs_up_volumes(cluster, host)]
    if not hosts:
        return {}
    with connect_reachable(cluster, hosts) as (connections, unreachable):
        runs = on_all(connections, lambda _name, host: read_facts(host, [LastVolumeRun()])[LastVolumeRun()])
    for name, failure in unreachable.items():
        emit(Note(f"the state of its volume backups is unknown: {failure.message}", name, "warning"))
    return {name: run for name, run in runs.items() if run is not None}
