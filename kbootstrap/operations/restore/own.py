"""Restore kbootstrap's own cluster. It ends with `up`, so bare hosts are installed and broken ones repaired."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime

from kbootstrap.backups.archives.archive import Archive
from kbootstrap.backups.archives.backup_keys import keys_with_etcd_ca
from kbootstrap.checks.conditions import ELECTED
from kbootstrap.components import disks
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.etcd import backup_sandbox
from kbootstrap.components.node.markers import MARKERS, markers_of
from kbootstrap.components.service import unit_path
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.errors import Advice, ArtifactError, CommandFailed, InvalidInput, PreflightFailed
from kbootstrap.events import Note, Sink, reported_phase
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.pki import gather_pki
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.facts.system.units import STAMPS
from kbootstrap.hosts.connected import Hosts
from kbootstrap.kube.etcd import etcdctl_command
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.skew import APISERVER
from kbootstrap.operations.nodes.deletion import delete_nodes
from kbootstrap.operations.restore.earlier import Earlier
from kbootstrap.operations.restore.keys import describe_keys, restored_keys
from kbootstrap.operations.restore.start import record_end, restart_system_workloads
from kbootstrap.operations.restore.steps import (
    ALWAYS,
    UNDONE,
    Members,
    PhaseSteps,
    always,
    fence,
    move_data_aside,
    move_data_back,
    restore_snapshot,
    unfence,
)
from kbootstrap.operations.restore.validation import ETCD_FACTS, SPACES
from kbootstrap.operations.restore.versions import with_version
from kbootstrap.operations.runner.converge import gather_and_preflight
from kbootstrap.operations.runner.proposal import Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import apply_late_plan
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.paths import ETCD_CA_KEY
from kbootstrap.planning.catalogue import host_phases
from kbootstrap.planning.component import ExtraSteps, Scope
from kbootstrap.planning.initial_facts import facts_of, gather_initial_facts
from kbootstrap.planning.local_files import require_daemon_files
from kbootstrap.planning.mixed_versions import keep_versions
from kbootstrap.planning.planner import PlanContext, applications_skipped, build_plan
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.transitions.immutable import require_immutable_unchanged
from kbootstrap.planning.versions import VERSIONS
from kbootstrap.records.access.store import sync_records
from kbootstrap.records.restore_record import ETCD_DROP_IN, RestoreRecord
from kbootstrap.shell import Script, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

START_SECONDS = kube_apiserver.START_SECONDS + 30.0
ELECTION_SECONDS = 20
"""Timeout for the controllers to elect leaders; they try to acquire the lease every 2 s."""
API_SECONDS = 5
"""Timeout for the first response of an API server that has started."""
HAS_APISERVER = Succeeds(sh(t"[ -e {STAMPS / kube_apiserver.UNIT} ]"))


class OwnInstallation:
    """The Installation of a cluster that kbootstrap manages."""

    @property
    def phases(self) -> Mapping[str, PhaseSteps]:
        return {
            "fence": fence,
            "aside": move_data_aside,
            "etcd": _restore_member,
            "back": lambda ctx, *more: [move_data_back(ctx, *more), _skip_corruption_check(), _start_etcd()],
            "unfence": lambda ctx, *more: [*_delete_leader_leases(ctx), *unfence(ctx, *more)],
        }

    def gather(
        self, run: Run, *, preflight: bool = True, goes_back: bool = False, version: str = ""
    ) -> tuple[Run, dict[str, Facts]]:
        run = with_version(run, version) if version else run
        facts = gather_and_preflight(
            run,
            run.connections if preflight else (),
            lambda host: (*(ETCD_FACTS if host.is_etcd else ()), HAS_APISERVER),
        )
        require_daemon_files(run.cluster, run.connections)
        if not version:
            run = replace(run, cluster=keep_versions(run.cluster, run.connections, facts, run.emit, repairs=True))
        try:
            require_immutable_unchanged(run.cluster, facts)
        except PreflightFailed as error:
            if not goes_back:
                raise
            for problem in error.problems:
                run.emit(Note(f"{problem.message}; the inventory must match the restored data", level="warning"))
        return run, facts

    def current_keys(self, run: Run, facts: Mapping[str, Facts]) -> Pki:
        if (pki := gather_pki(run.cluster, facts, datetime.now(UTC))) is None:
            hint = Advice("{} installs them from a backup", "restore")
            raise PreflightFailed("these hosts have never been part of a cluster", hint=hint)
        return replace(pki, loaded_encryption={})  # all apiservers stop before any starts again

    def restored_keys(self, run: Run, facts: Mapping[str, Facts], archive: Archive, *, force: bool) -> Pki:
        has_etcd_ca = any(of_host.get(PathState(ETCD_CA_KEY), ABSENT).content for of_host in facts.values())
        days = run.cluster.settings.certificates.authority_days
        keys = archive.keys if has_etcd_ca else keys_with_etcd_ca(archive, days)
        pki = restored_keys(run.cluster, facts, keys, archive.manifest.made)
        for message in describe_keys(pki, facts, keys):
            run.emit(Note(message, level="warning"))
        return pki

    def is_bare(self, run: Run) -> bool:
        return not any(_has_data(run.connections[host.name]) for host in run.cluster.etcd_members)

    def reinstalled(self, hosts: Hosts, names: Collection[str]) -> list[str]:
        return []

    def intact_members(self, run: Run, earlier: Earlier) -> None:
        return None

    def data_space(self, cluster: Cluster, host: Host, facts: Facts) -> DiskSpace:
        is_installed = disks.ETCD.placement(cluster, host, facts).has_daemon
        return SPACES[etcd.DATA] if is_installed else DiskSpace(disks.ETCD.location(cluster, host))

    def serves(self, led: int, members: int) -> bool:
        return led > 0

    def plan(
        self, run: Run, facts: Mapping[str, Facts], playbook: Playbook, pki: Pki | None, steps: ExtraSteps
    ) -> PlanContext:
        return build_plan(Scope(run.cluster, run.connections, facts, playbook, run.emit, pki=pki, extra_steps=steps))

    def take_defaults(self, run: Run, facts: Mapping[str, Facts], archive: Archive) -> list[Stage]:
        def record(_name: str, host: Connection) -> None:
            for marker in MARKERS:
                if marker in archive.markers:
                    host.put(marker.content, str(marker.path), mode=marker.mode)
                else:
                    host.run(sh(t"rm -f {marker.path}")).require(f"cannot remove {marker.path}")

        if archive.markers == markers_of(run.cluster, facts):
            return []
        return [action("reservations", "use the backup's defaults", lambda run: on_all(run.connections, record))]

    def start(self, run: Run, facts: Mapping[str, Facts], without: Collection[str], end: Script) -> list[Stage]:
        cluster, hosts = run.cluster, run.connections
        installed = {name: host for name, host in hosts.items() if facts[name][HAS_APISERVER]}
        is_bare = not any(host.name in installed for host in cluster.control_planes)
        linked = {of_host[VERSIONS][APISERVER].linked for of_host in facts.values() if APISERVER in of_host[VERSIONS]}
        # An API server of the version that is being left must not write to the restored data.
        installs_first = is_bare or not (cluster.kept_versions or linked <= {cluster.kubernetes})

        def elect(run: Run) -> None:
            serving = hosts if installs_first else installed
            _start_apiservers(cluster, serving, run.emit, leading=installs_first)
            with suppress(CommandFailed):  # at once, so that the lost hosts' pods are replaced while the rest starts
                delete_nodes(cluster, serving, without, run.emit)

        def finish(run: Run) -> None:
            with suppress(CommandFailed):  # if the API is too busy, its controllers deal with them
                delete_nodes(cluster, hosts, without, run.emit)
            restart_system_workloads(cluster, hosts, run.emit, dns=not is_bare, undone=end == UNDONE)
            record_end(hosts, end)

        leaders = action("leaders", "start the API servers and elect new leaders", elect, reported=False)
        title = "apply the inventory as `up` does, which starts all services"
        start = action("start", title, lambda run: apply_playbook(run, "up"), reported=False)
        last = action("finish", "restart the system workloads that cache API objects", finish, reported=False)
        return [start, leaders, last] if installs_first else [leaders, start, last]


def _restore_member(ctx: HostContext, record: RestoreRecord, members: Members) -> list[Step]:
    """Return the steps that configure the member, restore the snapshot and start it."""
    steps = etcd.etcd(ctx)
    return [
        *(step for step in steps if not isinstance(step, Unit)),
        restore_snapshot(ctx, record, members),
        _skip_corruption_check(),
        *(step for step in steps if isinstance(step, Unit)),
        _start_etcd(),
    ]


def _delete_leader_leases(ctx: HostContext) -> list[Step]:
    """Delete the controllers' restored leases, for which they would wait 12 s.

    This must precede their start: a leader whose lease is deleted goes on working beside its successor.
    """
    keys = (f"/registry/leases/kube-system/{name}" for name in ELECTED)
    deletions = (sh(t"{etcdctl_command(OWN.etcdctl, 'del', key, seconds=10)} >/dev/null") for key in keys)
    return [always("delete stale leader leases", *deletions)] if ctx.host.is_etcd else []


def _start_etcd() -> Step:
    """The member was running at planning time and has been stopped since, so a Unit step would not start it."""
    return always("start etcd", OWN.start(etcd.UNIT))


def _skip_corruption_check() -> Step:
    """Disable etcd's initial corruption check until the restore has finished.

    Members that start together respond to each other only after that check, so each would wait 6 s per peer (etcd 3.6,
    InitialCheck; 13 s measured). The phase `in-step` compares their hashes instead.
    """
    script = sh(t"""\
mkdir -p {ETCD_DROP_IN.parent}
{{ printf '[Service]\\nExecStart=\\n'
  sed -n '/^ExecStart=/,/[^\\\\]$/p' {unit_path(etcd.UNIT)} |
    sed 's/\\(InitialCorruptCheck\\|initial-corrupt-check\\)=true/\\1=false/'
}} >{ETCD_DROP_IN}
systemctl daemon-reload""")
    return Command("start etcd's members together", script, unless=ALWAYS)


def apply_playbook(run: Run, name: str) -> Plan:
    """Run a playbook. The control plane is stopped, so it goes on without charts or manifests that are unavailable."""
    cluster, connections = run.cluster, run.connections
    facts, playbook = facts_of(gather_initial_facts(cluster, connections)), _without_backup_test(builtin_playbook(name))
    scope = Scope(cluster, connections, facts, playbook, run.emit, extra_steps=_skip_backup_test)
    try:
        plan_ctx = build_plan(scope)
    except (ArtifactError, CommandFailed, InvalidInput) as error:
        reduced = host_phases(playbook, cluster).model_copy(update={"name": f"{name}-hosts"})
        plan_ctx = build_plan(replace(scope, playbook=reduced))
        run.emit(applications_skipped(error))
    return apply_late_plan(run, cluster, plan_ctx)


def _without_backup_test(playbook: Playbook) -> Playbook:
    phases = (
        phase.model_copy(update={"components": ()}) if phase.phase == backup_sandbox.PHASE else phase
        for phase in playbook.phases
    )
    return playbook.model_copy(update={"phases": tuple(phases)})


def _skip_backup_test(phase: Phase, ctx: HostContext) -> list[Step]:
    return backup_sandbox.skip_test(ctx) if phase.phase == backup_sandbox.PHASE else []


def _start_apiservers(cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, *, leading: bool) -> None:
    """Start the API servers. A host whose API server is missing or does not start is left to `up`.

    With `leading`, the controllers are already running: wait until they hold the leases.
    Without it, the API has just started: this is the first chance to revoke kubeconfigs that the restore revived.
    """
    hosts = {host.name: connections[host.name] for host in cluster.control_planes if host.name in connections}
    first = next(iter(hosts.values()))
    leases = [f"lease/{name}" for name in ELECTED]
    seconds, option = (ELECTION_SECONDS, Script()) if leading else (API_SECONDS, sh(t" --ignore-not-found"))
    get = kubectl(sh(t"--namespace=kube-system get {leases}{option}"))
    with reported_phase(emit, "leaders", first.name):
        on_all(hosts, lambda _name, host: host.run(sh(t"systemctl start {kube_apiserver.UNIT}"), timeout=START_SECONDS))
        first.run(sh(t"for try in $(seq {seconds}); do {get} >/dev/null 2>&1 && exit; sleep 1; done"))
        if not leading:
            sync_records(cluster, connections, emit, restored=True)


def _has_data(connection: Connection) -> bool:
    """Whether a host has etcd data, either current or moved aside by a restore."""
    return connection.run(sh(t"ls -d {etcd.DATA}/member {etcd.DATA}/*/member 2>/dev/null | grep -q .")).ok
