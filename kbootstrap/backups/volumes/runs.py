"""Run the volume backup script on the nodes, and read the results of their last runs."""

from collections.abc import Callable, Mapping, Sequence

from kbootstrap.agent.batch import BUSY_EXIT_CODE
from kbootstrap.components.cluster.volume_backup import RUN_SECONDS, SCRIPT
from kbootstrap.errors import Advice, CommandFailed, Locked
from kbootstrap.events import Note, Sink, reported_phase
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.volume_backups import LastVolumeRun, VolumeRun
from kbootstrap.hosts.connect import connect_reachable, require_all
from kbootstrap.hosts.connected import Hosts
from kbootstrap.model.cluster import Cluster, backs_up_volumes
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import Connection, Result
from kbootstrap.transport.parallel import on_all

_NOT_FOUND, _UNKNOWN_COMMAND = 127, 64
_WARNING = "warning: "
_LOG_PREFIX = "volume-backup: "


def back_up_volumes(hosts: Hosts, names: Sequence[str], emit: Sink) -> None:
    """Back up the volumes of these hosts in parallel. Raises an error afterward if a host or a volume has failed."""
    reached = {name: hosts.connections[name] for name in names if name in hosts.connections}
    on_all(reached, lambda _name, connection: _back_up(connection, emit))
    unreachable = {name: hosts.unreachable[name] for name in names if name not in reached}
    require_all(unreachable, "their volumes were not backed up: fix access to them")


def _back_up(connection: Connection, emit: Sink) -> None:
    with reported_phase(emit, "volumes", connection.name):
        result = connection.run(sh(t"{SCRIPT} run"), timeout=RUN_SECONDS)
        if result.exit_code == _NOT_FOUND:
            raise CommandFailed(
                "the volume backup script is not installed yet", host=result.host, hint=Advice("{} installs it", "up")
            )
        _report(result, "not all volumes were backed up", emit)


def _report(result: Result, failure: str, emit: Sink) -> None:
    """Emit the script's log. Raises Locked, or CommandFailed with the message `failure`."""
    lines = [line.removeprefix(_LOG_PREFIX) for line in result.errors.splitlines()]
    if result.exit_code == BUSY_EXIT_CODE:
        raise Locked(lines[-1], host=result.host, hint="wait until it has finished")
    if not result.ok:
        hint = Advice("fix the cause and repeat the command; {} shows what can be restored", "backup list")
        raise CommandFailed(failure, host=result.host, output="\n".join(lines), hint=hint)
    for line in lines:
        emit(Note(line.removeprefix(_WARNING), result.host, "warning" if line.startswith(_WARNING) else "info"))


def run_on_nodes(cluster: Cluster, arguments: Script, emit: Sink) -> list[tuple[str, str, str]]:
    """Run the script on the reachable nodes. Return their distinct lines, as target, repository and the rest."""

    def run(connection: Connection) -> list[str]:
        with reported_phase(emit, "volumes", connection.name):
            result = connection.run(sh(t"{SCRIPT} {arguments}"), timeout=RUN_SECONDS)
            if result.exit_code in (_NOT_FOUND, _UNKNOWN_COMMAND):
                emit(Note(Advice("its volumes are skipped until {} updates it", "up"), result.host, "warning"))
                return []
            _report(result, f"`{SCRIPT.name} {arguments}` failed", emit)
            return result.text.splitlines()

    lines = {line for output in _on_reachable(cluster, run, emit).values() for line in output}
    rows = (f"{line}  ".split(" ", 2) for line in sorted(lines))
    return [(target, name, rest.strip()) for target, name, rest in rows if target in cluster.settings.backup.targets]


def last_volume_runs(cluster: Cluster, emit: Sink) -> Mapping[str, VolumeRun]:
    """Read the result of the last volume backup of each reachable host that has one."""
    runs = _on_reachable(cluster, lambda host: read_facts(host, [LastVolumeRun()])[LastVolumeRun()], emit)
    return {name: run for name, run in runs.items() if run is not None}


def _on_reachable[R](cluster: Cluster, work: Callable[[Connection], R], emit: Sink) -> dict[str, R]:
    hosts = [host for host in cluster.nodes if backs_up_volumes(cluster, host)]
    if not hosts:
        return {}
    with connect_reachable(cluster, hosts) as (connections, unreachable):
        for name, failure in unreachable.items():
            emit(Note(f"the state of its volume backups is unknown: {failure.message}", name, "warning"))
        return on_all(connections, lambda _name, connection: work(connection))
