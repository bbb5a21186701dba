"""`recover`: after etcd has lost its quorum for good, start a new etcd cluster from the newest data on any member.

That data becomes a snapshot, which is restored like a backup: on all reachable etcd hosts, with a new cluster ID and a
higher revision, and with the old data kept for an undo. A recovery can be killed at any point and run again.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path, PurePath, PurePosixPath

from kbootstrap.components.binaries import ETCD
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.engine.journal import current_time
from kbootstrap.engine.lock import LockOwner
from kbootstrap.errors import CommandFailed, HostsFailed, InvalidInput, KbootstrapError, PreflightFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.pki import gather_pki
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.units import STAMPS
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import quorum
from kbootstrap.pki.ca import Pki
from kbootstrap.private import private_dir
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.archives.sources import HostDirectory
from kbootstrap.workflows.backups.targets import target_sources
from kbootstrap.workflows.converge.apply import Run, execute_plan
from kbootstrap.workflows.converge.converge import gather_and_preflight
from kbootstrap.workflows.converge.dry_run import start_run
from kbootstrap.workflows.converge.member_hints import recover_command
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.converge.versions import require_restorable_version
from kbootstrap.workflows.hosts.access import connect_reachable
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.hosts.phases import reported_phase
from kbootstrap.workflows.hosts.restore_record import RestoreRecord
from kbootstrap.workflows.nodes.deletion import delete_nodes
from kbootstrap.workflows.nodes.remaining import cluster_without
from kbootstrap.workflows.planning.artifacts import release_of
from kbootstrap.workflows.planning.planner import InitialFacts
from kbootstrap.workflows.rehearsal.etcd import ETCD_BINARIES
from kbootstrap.workflows.rehearsal.on_host import HostScratch, host_scratch
from kbootstrap.workflows.rehearsal.placement import binaries_for_host
from kbootstrap.workflows.restore import survivors
from kbootstrap.workflows.restore.liveness import require_lost, require_no_quorum
from kbootstrap.workflows.restore.newer_backups import newer_backups
from kbootstrap.workflows.restore.planner import plan_restore
from kbootstrap.workflows.restore.restore import (
    delete_leader_leases,
    finish,
    restart_system_workloads,
    send_snapshot,
    start_cluster,
)
from kbootstrap.workflows.restore.steps import FINISHED, SNAPSHOT, STAGE
from kbootstrap.workflows.restore.survivors import Survivor
from kbootstrap.workflows.restore.validation import (
    ETCD_FACTS,
    SPACES,
    SPARE_BYTES,
    read_unfinished,
    require_free_space,
    require_no_other_restore,
)
from kbootstrap.workflows.status.status import read_basic_status

_HAS_APISERVER = Succeeds(f"[ -e {STAMPS / kube_apiserver.UNIT} ]")


@dataclass(frozen=True, slots=True)
class RecoverOptions:
    """The lost hosts to abandon, and the host whose data to use instead of the newest."""

    without: tuple[str, ...] = ()
    survivor: str | None = None
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class PreparedRecovery:
    """A recovery that is ready to start: all checks have passed, and the hosts are connected and locked."""

    inventory: Cluster
    """The cluster with the abandoned hosts, which `cluster` lacks."""
    cluster: Cluster
    without: tuple[str, ...]
    connections: Mapping[str, Connection]
    looks: Mapping[str, InitialFacts]
    pki: Pki
    record: RestoreRecord
    run: Run
    unfinished: bool
    """Whether an earlier recovery was interrupted."""
    survivors: Sequence[Survivor] = ()
    """The data on each etcd host that has any; empty if the interrupted recovery is resumed."""
    snapshot: Path | None = None
    """The local file with the chosen data; None in a dry run, and if the etcd hosts already have it."""


@contextmanager
def prepare_recovery(
    inventory: Cluster, options: RecoverOptions, owner: LockOwner, emit: Sink
) -> Iterator[PreparedRecovery]:
    """Check that the quorum is lost, and fetch the newest data. Changes nothing. Raises PreflightFailed."""
    cluster = cluster_without(inventory, options.without)
    members = tuple(host.name for host in cluster.etcd_members)
    if options.survivor not in (None, *members):
        raise InvalidInput(f"--from {options.survivor} is not a remaining etcd host", hint=f"use {', '.join(members)}")
    with ExitStack() as stack:
        with reported_phase(emit, "quorum"):
            reachable, failures = stack.enter_context(connect_reachable(inventory))
            connections = {name: host for name, host in reachable.items() if name not in options.without}
            records = read_unfinished(cluster, connections)
            require_no_other_restore({name: one for name, one in records.items() if not one.survivor}, "")
            earlier = max(records.values(), key=lambda record: record.began, default=None)
            resumes = earlier is not None and _can_resume(earlier, members, connections, options)
            status = read_basic_status(inventory, reachable, failures)
            if not resumes:
                require_no_quorum(status, unfinished=bool(earlier))
            _require_named(failures, options.without)
            require_lost(inventory, options.without, reachable, status)
        run = stack.enter_context(start_run(cluster, connections, owner, emit, dry_run=options.dry_run))
        looks = gather_and_preflight(
            cluster,
            connections,
            connections,
            run.emit,
            lambda host: (*(ETCD_FACTS if host.is_etcd else ()), _HAS_APISERVER),
        )
        seen = {name: look.facts for name, look in looks.items()}
        require_restorable_version(cluster, seen, run.emit)
        record = earlier or RestoreRecord(backup="", run="", began="")
        ready = PreparedRecovery(
            inventory, cluster, options.without, connections, looks, _keys(cluster, seen), record, run, bool(earlier)
        )
        yield ready if resumes else _with_newest_data(ready, options, stack.enter_context(private_dir()))


def _can_resume(
    record: RestoreRecord, members: tuple[str, ...], connections: Mapping[str, Connection], options: RecoverOptions
) -> bool:
    """Whether an interrupted recovery was for the same hosts, and each still has its snapshot or has restored it."""
    test = f"[ -e {SNAPSHOT} ] || {{ [ -e {record.aside}/moved ] && [ -d {etcd.DATA}/member ]; }}"
    is_same = record.members == members and options.survivor in (None, record.survivor)
    return is_same and all(name in connections and connections[name].run(test).ok for name in members)


def _require_named(failures: Mapping[str, KbootstrapError], without: Collection[str]) -> None:
    """Raise HostsFailed for the unreachable hosts that the user has not declared lost."""
    if unnamed := [failure for name, failure in failures.items() if name not in without]:
        raise HostsFailed(
            "some hosts cannot be reached; nothing was changed",
            unnamed,
            hint="bring them back if you can. A host behind a network partition may still be serving: only if they"
            f" are powered off and will not return with their data, run {recover_command(failures)}",
        )


def _keys(cluster: Cluster, seen: Mapping[str, Facts]) -> Pki:
    pki = gather_pki(cluster, seen, datetime.now(UTC))
    if pki is None:
        raise PreflightFailed(
            "these hosts have never been part of a cluster; nothing was changed",
            hint="`kbootstrap restore` installs them from a backup",
        )
    return replace(pki, loaded_encryption={})  # all apiservers stop before any starts again


def _with_newest_data(ready: PreparedRecovery, options: RecoverOptions, directory: Path) -> PreparedRecovery:
    """Examine the data on every etcd host, and fetch a snapshot of the newest into a local directory."""
    emit, members = ready.run.emit, tuple(host.name for host in ready.cluster.etcd_members)
    places = (etcd.DATA / "member", *([ready.record.aside / "member"] if ready.unfinished else []))
    listing = f"for place in {' '.join(map(str, places))}; do [ ! -d $place ] || echo $place; done | head -n 1"
    data = {name: PurePosixPath(place) for name in members if (place := ready.connections[name].run(listing).text)}
    on_all(data, lambda name, member: _require_scratch_space(ready, name, member))
    snapshot = None if options.dry_run else directory / survivors.SNAPSHOT
    with ExitStack() as stack:
        scratches = {name: stack.enter_context(host_scratch(ready.connections[name], 0)) for name in data if snapshot}

        def examine(name: str, member: PurePosixPath) -> Survivor:
            with reported_phase(emit, "examine", name):
                if options.dry_run:
                    status = ready.looks[name].facts[etcd.STATUS]
                    survivor = survivors.read_survivor(ready.connections[name], member)
                    return replace(survivor, revision=status.revision if status else 0)
                return survivors.take_snapshot(scratches[name], _etcd_binaries(ready, scratches[name]), member)

        found = tuple(on_all(data, examine).values())
        chosen = survivors.choose_survivor(found, options.survivor)
        require_free_space(chosen.db_bytes, {name: look.facts for name, look in ready.looks.items()}, ready.cluster)
        if snapshot:
            with reported_phase(emit, "fetch", chosen.host):
                scratches[chosen.host].take_file(survivors.SNAPSHOT, snapshot)
    record = RestoreRecord(
        backup=f"the data of {chosen.host}",
        run=ready.run.owner.run,
        began=current_time(),
        survivor=chosen.host,
        members=members,
    )
    _warn_of_alternatives(ready, found, chosen)
    return replace(ready, record=record, survivors=found, snapshot=snapshot)


def _require_scratch_space(ready: PreparedRecovery, name: str, member: PurePosixPath) -> None:
    """Raise PreflightFailed unless a host has space for a copy of its member's directory, and for a snapshot of it."""
    sizes = ready.connections[name].run(f"du --summarize --bytes {member}; stat --format=%s {member}/snap/db").text
    needed = SPARE_BYTES + sum(int(line.split()[0]) for line in sizes.splitlines())
    space = ready.looks[name].facts[SPACES[STAGE]]
    if space.free_bytes < needed:
        raise PreflightFailed(
            f"{name}: {space.mount} has {space.free_bytes >> 20} MiB free, and a copy of etcd's data needs"
            f" {needed >> 20} MiB; nothing was changed",
            hint=f"free up space there, but keep {member}",
        )


def _etcd_binaries(ready: PreparedRecovery, scratch: HostScratch) -> PurePath:
    """Return a directory on the host with working etcd binaries: the installed ones, or else uploaded ones."""
    installed = ETCD.path().parent
    if scratch.connection.run(f"cd {installed} && ./etcd --version && ./etcdctl version && ./etcdutl version").ok:
        return installed
    wanted = [release_of(ready.cluster).ref(name) for name in ETCD_BINARIES]
    for name, file in binaries_for_host(ready.cluster, scratch.connection, wanted, ready.run.emit).items():
        scratch.connection.put_file(str(file), str(scratch.path(name)), mode=0o700)
    return scratch.directory


def _warn_of_alternatives(ready: PreparedRecovery, found: Sequence[Survivor], chosen: Survivor) -> None:
    """Warn if starting the members may be enough, or if backups are newer than the chosen data."""
    cluster, emit = ready.cluster, ready.run.emit
    intact = [one.host for one in found if not one.log_error and one.log.cluster == chosen.log.cluster]
    if len(intact) >= quorum(len(ready.inventory.etcd_members)) and not ready.unfinished:
        advice = "starting etcd there may be enough; `kbootstrap status` shows what keeps it down"
        emit(Note(f"a quorum of members has etcd's data ({', '.join(intact)}): {advice}", level="warning"))
    if not cluster.settings.backup.on:
        return
    hosts = [HostDirectory(ready.connections[host.name]) for host in cluster.etcd_members]
    with reported_phase(emit, "backups"), target_sources(cluster, emit) as targets:
        if newer := newer_backups(cluster.name, chosen, [*targets, *hosts], emit):
            restore = " --without ".join(("kbootstrap restore --identity KEYFILE", *ready.without))
            emit(Note(f"the backups are newer: {newer}; `{restore}` uses them instead", level="warning"))


def recover(ready: PreparedRecovery) -> None:
    """Start a new etcd cluster from the chosen data, then everything else. After any interruption, run it again."""
    cluster, connections, emit, snapshot = ready.cluster, ready.connections, ready.run.emit, ready.snapshot
    if snapshot:
        with reported_phase(emit, "quorum"):  # the lost hosts may have returned while the user was asked
            status = read_basic_status(ready.inventory, connections)
            require_no_quorum(status, unfinished=ready.unfinished)
            require_lost(ready.inventory, ready.without, connections, status)
        members = {name: connections[name] for name in ready.record.members}
        on_all(members, lambda name, host: send_snapshot(name, host, snapshot, emit))
    execute_plan(cluster, connections, plan_restore(ready, builtin_playbook("restore")), ready.run)
    bare = [host.name for host in cluster.control_planes if not ready.looks[host.name].facts[_HAS_APISERVER]]
    serving = replace(cluster, hosts=tuple(host for host in cluster.hosts if host.name not in bare))
    if serving.control_planes:  # at once, so that the lost hosts' pods are replaced while the rest starts
        delete_leader_leases(serving, connections, emit)
        with suppress(CommandFailed):
            delete_nodes(serving, connections, ready.without, emit)
    start_cluster(cluster, connections, ready.run)
    delete_nodes(cluster, connections, ready.without, emit)
    restart_system_workloads(cluster, connections, emit)
    finish(cluster, connections, FINISHED)
