"""`restore`: return the cluster to the state of a backup, on its own hosts or on new ones.

Every possible check runs before anything is stopped. A restore can be killed at any point and run again.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Any

from kbootstrap.artifacts.store.cache import sha256_of
from kbootstrap.checks.catalogue import CheckContext, addons_ready, dns_ready
from kbootstrap.checks.check import Check
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.node.reservations import MARKER, has_marker
from kbootstrap.engine.journal import current_time
from kbootstrap.engine.lock import LockOwner
from kbootstrap.engine.runner import wait_for_check
from kbootstrap.errors import ArtifactError, CommandFailed, InvalidInput, PreflightFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Fact, read_facts
from kbootstrap.facts.kubernetes.releases import RELEASES
from kbootstrap.facts.kubernetes.volumes import ClaimedVolumes, LocalVolume
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import enabled_addons
from kbootstrap.pki.ca import Pki
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.access.store import sync_records
from kbootstrap.workflows.archives.archive import Archive
from kbootstrap.workflows.archives.errors import Unproven
from kbootstrap.workflows.archives.opening import BackupSelection, OpenBackup, open_backup
from kbootstrap.workflows.archives.sources import LATEST
from kbootstrap.workflows.converge.apply import Run, execute_plan
from kbootstrap.workflows.converge.converge import gather_and_preflight
from kbootstrap.workflows.converge.dry_run import start_run
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.converge.versions import require_restorable_version
from kbootstrap.workflows.hosts.access import connect_hosts, connect_reachable
from kbootstrap.workflows.hosts.maintenance import end_maintenance
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.hosts.phases import reported_phase
from kbootstrap.workflows.hosts.restore_record import RestoreRecord
from kbootstrap.workflows.nodes.deletion import delete_nodes
from kbootstrap.workflows.nodes.remaining import cluster_without
from kbootstrap.workflows.planning.artifacts import release_of
from kbootstrap.workflows.planning.planner import InitialFacts, build_plan, gather_initial_facts, without_applications
from kbootstrap.workflows.restore.database import backup_volumes, check_snapshot, with_changes
from kbootstrap.workflows.restore.keys import describe_keys, restored_keys
from kbootstrap.workflows.restore.planner import plan_restore
from kbootstrap.workflows.restore.steps import FINISHED, SNAPSHOT, STAGE
from kbootstrap.workflows.restore.validation import (
    ETCD_FACTS,
    Loss,
    estimate_loss,
    read_unfinished,
    recovery_advice,
    require_free_space,
    require_no_other_restore,
    require_versions,
    revision_bump,
    unfinished_restores,
)
from kbootstrap.workflows.restore.volumes import volume_changes
from kbootstrap.workflows.volumes.restore import VolumeRestore, is_set_up, plan_directories, restore_volumes

SEND_SECONDS = 900.0
START_SECONDS = kube_apiserver.START_SECONDS + 30.0
ELECTION_SECONDS = 20
"""Timeout for the controllers to elect leaders; they try to acquire the lease every 2 s."""
ELECTED = ("kube-controller-manager", "kube-scheduler")
"""The components that use leader election. Their leases have the same names."""


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """Which backup to restore, and the hosts to abandon."""

    selection: BackupSelection
    without: tuple[str, ...] = ()
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class PreparedRestore:
    """A restore that is ready to start: all checks have passed, and the hosts are connected and locked."""

    cluster: Cluster
    archive: Archive
    source: str
    connections: Mapping[str, Connection]
    looks: Mapping[str, InitialFacts]
    pki: Pki
    record: RestoreRecord
    loss: Loss
    fresh: bool
    """Whether all hosts are without etcd data, so that there is nothing to move aside or lose."""
    resumed: bool
    run: Run
    without: tuple[str, ...] = ()
    """The abandoned hosts, which `cluster` no longer includes."""
    volume_warnings: tuple[str, ...] = ()
    """Warnings about claims that the restore separates from their data."""
    moment: str = ""
    """A description of the moment that is restored, if changes are replayed."""
    volumes: tuple[VolumeRestore, ...] = ()
    """The local-path volumes whose directories are missing."""
    selection: BackupSelection | None = None


@contextmanager
def prepare_restore(
    cluster: Cluster, options: RestoreOptions, owner: LockOwner, emit: Sink
) -> Iterator[PreparedRestore]:
    """Fetch the backup and check the hosts, without changing anything. Raises an error if the restore cannot run."""
    cluster = cluster_without(cluster, options.without)
    selection = options.selection
    request = " --to ".join(filter(None, (selection.backup_id, selection.to)))
    if (selection.to or request == LATEST) and (unfinished := _unfinished_restore(cluster, request)):
        revision = None if unfinished.revision is None else str(unfinished.revision)
        selection = replace(selection, backup_id=unfinished.backup, to=revision)
    with ExitStack() as stack:
        backup = stack.enter_context(open_backup(cluster, selection, emit))
        require_versions(backup.archive.manifest, cluster, release_of(cluster))
        with reported_phase(emit, "snapshot"):
            check_snapshot(cluster, backup.archive, emit, dry_run=options.dry_run)
        connections = stack.enter_context(connect_hosts(cluster))
        run = stack.enter_context(start_run(cluster, connections, owner, emit, dry_run=options.dry_run))
        looks = gather_and_preflight(cluster, connections, connections, run.emit, _restore_facts)
        ready = _validate(cluster, backup, request, connections, looks, run, dry_run=options.dry_run)
        yield _with_volumes(replace(ready, without=options.without), options)


def _unfinished_restore(cluster: Cluster, request: str) -> RestoreRecord | None:
    """Return the record of an unfinished restore that was requested with the same arguments."""
    with connect_reachable(cluster, cluster.etcd_members) as (connections, _):
        records = read_unfinished(cluster, connections)
    return next((record for record in records.values() if record.request == request), None)


def _with_volumes(ready: PreparedRestore, options: RestoreOptions) -> PreparedRestore:
    """Plan to restore the missing directories of local-path volumes, if they are backed up, and add the warnings."""
    cluster, hint = ready.cluster, "to restore without volumes, set `backup: {volumes: false}` in the inventory"
    stored = cache(lambda: backup_volumes(cluster, ready.archive, ready.pki, ready.run.emit, dry_run=options.dry_run))
    if not cluster.settings.backup.volumes:
        return replace(ready, volume_warnings=_volume_warnings(ready, stored))
    try:
        local = [volume for volume, is_claimed in stored().items() if is_claimed and volume.path]
    except (CommandFailed, ValueError) as error:
        if options.dry_run:  # it may have no place for a scratch etcd
            return replace(ready, volume_warnings=(f"The backup's volumes cannot be listed: {error}.",))
        raise CommandFailed(f"the backup's volumes cannot be listed: {error}", hint=hint) from error
    stranded = [volume for volume in local if not volume.nodes <= ready.connections.keys()]
    placed = [volume for volume in local if volume not in stranded]
    try:
        plan = plan_directories(cluster, ready.connections, placed, ready.archive.manifest.made, options.selection)
    except CommandFailed as error:
        hint = f"{error.hint or 'repair the target'}; or, {hint}"
        raise CommandFailed(f"volumes cannot be restored: {error.message}", output=error.output, hint=hint) from error
    missing = tuple(one for one in plan if not one.exists)
    warnings = (
        *_volume_warnings(ready, stored, [one.volume for one in missing]),
        *([f"Volumes that keep their current data: {kept}."] if (kept := len(plan) - len(missing)) else []),
        *(one.describe() for one in missing),
        *(
            f"Volume of claim {one.namespace}/{one.claim}: NOT RESTORED, as its node {min(one.nodes)} is gone."
            " Afterward, delete the claim and its PersistentVolume, and restore them from the same backup with"
            f" `--namespace {one.namespace} --node HOST`."
            for one in stranded
        ),
    )
    return replace(ready, volumes=missing, selection=options.selection, volume_warnings=warnings)


def _volume_warnings(
    ready: PreparedRestore, stored: Callable[[], dict[LocalVolume, bool]], restored: Sequence[LocalVolume] = ()
) -> tuple[str, ...]:
    """Return warnings about claims created or deleted since the backup, or one warning that the comparison failed."""
    if ready.fresh or ready.resumed:  # the API has no state from before the restore
        return ()
    serving = (name for name, look in ready.looks.items() if look.facts.get(RELEASES, None) is not None)
    host = next(serving, None)
    try:
        live = read_facts(ready.connections[host], [ClaimedVolumes()])[ClaimedVolumes()] if host else None
        if live is not None:
            return tuple(volume_changes(stored(), [*live, *restored]))
        reason = "the API does not respond"
    except (CommandFailed, Unproven, ValueError) as error:
        reason = str(error)
    return (f"Claims that were created or deleted since the backup cannot be listed: {reason}.",)


def _restore_facts(host: Host) -> tuple[Fact[Any], ...]:
    return ETCD_FACTS if host.is_etcd or host.is_control_plane else ()


def _validate(
    cluster: Cluster,
    backup: OpenBackup,
    request: str,
    connections: Mapping[str, Connection],
    looks: Mapping[str, InitialFacts],
    run: Run,
    *,
    dry_run: bool,
) -> PreparedRestore:
    seen = {name: look.facts for name, look in looks.items()}
    require_restorable_version(cluster, seen, run.emit)
    records = unfinished_restores(seen)
    record = RestoreRecord(
        backup=backup.archive.manifest.id,
        run=run.owner.run,
        began=current_time(),
        revision=backup.revision if backup.changes else None,
        request=request,
        bump=revision_bump(backup.archive.manifest, seen, cluster),
    )
    require_no_other_restore(records, record.arguments)
    pki = restored_keys(cluster, seen, backup.archive.keys, backup.archive.manifest.made)
    for message in describe_keys(pki, seen, backup.archive.keys):
        run.emit(Note(message, level="warning"))
    archive = with_changes(cluster, backup, pki, run.emit, dry_run=dry_run)
    require_free_space(archive.manifest.db_bytes, seen, cluster)
    data = [host.name for host in cluster.etcd_members if _has_data(connections[host.name])]
    if not records and (advice := recovery_advice(archive.manifest, seen, cluster)):
        run.emit(Note(advice, level="warning"))
    return PreparedRestore(
        cluster=cluster,
        archive=archive,
        source=backup.where,
        connections=connections,
        looks=looks,
        pki=pki,
        record=next(iter(records.values()), record),
        loss=estimate_loss(archive.manifest, seen, cluster, datetime.now(UTC)),
        fresh=not data,
        resumed=bool(records),
        moment=backup.describe() if backup.changes else "",
        run=run,
    )


def _has_data(connection: Connection) -> bool:
    """Whether a host has etcd data, either current or moved aside by a restore."""
    return connection.run(f"ls -d {etcd.DATA}/member {etcd.DATA}/*/member 2>/dev/null | grep -q .").ok


def restore(ready: PreparedRestore) -> None:
    """Replace etcd's data with the backup and start the cluster. After any interruption, running it again resumes."""
    cluster, emit = ready.cluster, ready.run.emit
    members = {host.name: ready.connections[host.name] for host in cluster.etcd_members}
    # If possible, volumes are copied while the API still serves, so that a failure leaves the cluster as it is.
    needs_setup = not all(is_set_up(ready.connections[host]) for host in {one.host for one in ready.volumes})
    if not needs_setup:
        _restore_volumes(ready)
    # Replaying twice need not give the same file, and all members must start from one.
    if not (ready.resumed and ready.record.revision and _have_same_snapshot(members)):
        on_all(members, lambda name, host: send_snapshot(name, host, ready.archive.database, emit))
    plan_ctx = plan_restore(ready, builtin_playbook("restore"))
    execute_plan(cluster, ready.connections, plan_ctx, ready.run)
    if ready.archive.reserves != has_marker(cluster, {name: look.facts for name, look in ready.looks.items()}):
        on_all(ready.connections, lambda _name, host: _restore_marker(host, ready.archive))
    if needs_setup:  # before the API starts, and with it any pod
        _run_playbook("volumes", cluster, ready.connections, ready.run)
        _restore_volumes(ready)
    if not ready.fresh:
        delete_leader_leases(cluster, ready.connections, emit)
        _delete_abandoned_nodes(ready)
    start_cluster(cluster, ready.connections, ready.run)
    if ready.fresh:
        delete_leader_leases(cluster, ready.connections, emit, leading=True)
        _delete_abandoned_nodes(ready)
    restart_system_workloads(cluster, ready.connections, emit, dns=not ready.fresh)
    finish(cluster, ready.connections, FINISHED)


def _restore_marker(connection: Connection, archive: Archive) -> None:
    """Record on a host whether the cluster of the backup reserves resources by default."""
    if archive.reserves:
        connection.put(MARKER.content, str(MARKER.path), mode=MARKER.mode)
    else:
        connection.run(f"rm -f {MARKER.path}").require(f"cannot remove {MARKER.path}")


def _restore_volumes(ready: PreparedRestore) -> None:
    if ready.selection is not None:
        restore_volumes(ready.cluster, ready.connections, ready.volumes, ready.selection, ready.run.emit)


def _delete_abandoned_nodes(ready: PreparedRestore) -> None:
    """Delete the Nodes of the hosts in --without. If the API is too busy for that, its controllers deal with them."""
    with suppress(CommandFailed):
        delete_nodes(ready.cluster, ready.connections, ready.without, ready.run.emit)


def _have_same_snapshot(members: Mapping[str, Connection]) -> bool:
    """Whether all etcd hosts still have the snapshot that an interrupted run sent them."""
    sums = on_all(members, lambda _name, host: host.run(f"sha256sum {SNAPSHOT}", timeout=SEND_SECONDS).text)
    return all(sums.values()) and len(set(sums.values())) == 1


def send_snapshot(name: str, connection: Connection, database: Path, emit: Sink) -> None:
    """Upload the snapshot to an etcd host, readable only by root."""
    with reported_phase(emit, "send", name):
        digest = sha256_of(database)
        checksum = f"printf '%s  %s\\n' {digest} {SNAPSHOT} | sha256sum --check --status"
        if connection.run(checksum, timeout=SEND_SECONDS).ok:
            return
        connection.run(f"mkdir -p -m 700 {STAGE} && chmod 700 {STAGE}").require("cannot create the snapshot directory")
        connection.put_file(str(database), str(SNAPSHOT), mode=0o600)
        connection.run(checksum, timeout=SEND_SECONDS).require(
            "the uploaded snapshot is corrupt: its SHA-256 differs from the original's", hint="run the command again"
        )


def start_cluster(cluster: Cluster, connections: Mapping[str, Connection], run: Run) -> None:
    """Run the `up` playbook after a restore: it installs everything on bare hosts, else starts what was stopped."""
    with suppress(PreflightFailed):  # a damaged record must not stop a restore
        end_maintenance(cluster, connections, connections)  # the playbook starts drained hosts too
    _run_playbook("up", cluster, connections, run)
    sync_records(cluster, connections, run.emit, restored=True)


def _run_playbook(name: str, cluster: Cluster, connections: Mapping[str, Connection], run: Run) -> None:
    """Run a playbook. The control plane is stopped, so it goes on without charts or manifests that are unavailable."""
    looks, playbook = gather_initial_facts(cluster, connections), builtin_playbook(name)
    try:
        plan_ctx = build_plan(cluster, connections, looks, playbook, Path(), run.emit)
    except (ArtifactError, CommandFailed, InvalidInput) as error:
        plan_ctx = build_plan(cluster, connections, looks, without_applications(playbook), Path(), run.emit)
        problems = error.problems if isinstance(error, InvalidInput) else ()
        cause = "; ".join(problem.message for problem in problems) or error.message
        text = f"add-ons, charts and manifests stay as etcd has them until the next `kbootstrap up`: {cause}"
        run.emit(Note(text, level="warning"))
    execute_plan(cluster, connections, plan_ctx, run)


def delete_leader_leases(
    cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, *, leading: bool = False
) -> None:
    """Start the API servers and delete the controllers' stale leases, so that a new leader is elected immediately.

    Otherwise each controller would wait 12 s for the old leader's lease. A host whose API server is missing or does
    not start is left to `up`. With `leading`, the controllers are already running: wait until they hold the leases.
    Without it, the API has just started: this is the first chance to revoke kubeconfigs that the restore revived.
    """
    hosts = {host.name: connections[host.name] for host in cluster.control_planes}
    leases = " ".join(f"lease/{name}" for name in ELECTED)
    delete = kubectl(f"--namespace=kube-system delete --ignore-not-found {leases}")
    with reported_phase(emit, "leaders", cluster.control_planes[0].name):
        on_all(hosts, lambda _name, host: host.run(f"systemctl start {kube_apiserver.UNIT}", timeout=START_SECONDS))
        first = hosts[cluster.control_planes[0].name]
        first.run(f"for try in 1 2 3 4 5; do {delete} && exit; sleep 1; done")
        if not leading:
            sync_records(cluster, connections, emit, restored=True)
        else:
            has_leases = f"{kubectl(f'--namespace=kube-system get {leases}')} >/dev/null 2>&1"
            first.run(f"for try in $(seq {ELECTION_SECONDS}); do {has_leases} && exit; sleep 1; done")


def restart_system_workloads(
    cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, *, dns: bool = True
) -> None:
    """Restart CoreDNS and the add-ons that serve aggregated APIs. Raises CheckFailed if they do not become ready.

    CoreDNS caches API objects. The add-ons' status is as old as etcd's data, so only a new rollout shows when their
    APIs are available.
    """
    first = cluster.control_planes[0]
    context = CheckContext(cluster, first, cluster.hosts)

    def restart(phase: str, check: Check, workloads: Sequence[tuple[str, str]]) -> None:
        with reported_phase(emit, phase, first.name):
            for namespace, workload in workloads:
                command = kubectl(f"--namespace={quote(namespace)} rollout restart {quote(workload)}")
                connections[first.name].run(command).require(f"{workload} cannot be restarted")
            wait_for_check(check, first.name, connections, cluster.settings.timeouts.scale)

    if dns:
        restart("dns", dns_ready(context), [("kube-system", "deployment/coredns")])
    addons = [addon for _name, addon, *_ in enabled_addons(cluster.settings.addons) if addon.apis]
    if addons:
        workloads = [(addon.namespace, workload) for addon in addons for workload in addon.ready]
        restart("apis", addons_ready(context, only_apis=True), workloads)


def finish(cluster: Cluster, connections: Mapping[str, Connection], command: str) -> None:
    """Record on every host that the restore is no longer in progress."""
    on_all(
        connections, lambda _name, connection: connection.run(command).require("cannot record the end of the restore")
    )
