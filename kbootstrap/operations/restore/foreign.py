"""Restore another tool's cluster.

No `up` follows that would repair its configuration, so whatever would keep the daemons from starting is found first.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.backups.archives.archive import Archive
from kbootstrap.backups.archives.backup_keys import BACKUP
from kbootstrap.backups.serving.versions import REBUILD
from kbootstrap.checks.catalogue import CheckContext, apiserver_ready, controllers_healthy, endpoint_ready
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd.backup import JOB, RECORDER, TIMER
from kbootstrap.components.etcd.etcd_tools import FALLBACK, etcd_tools
from kbootstrap.components.etcd.member_setup import ETCD_CONFIG
from kbootstrap.components.etcd.members import HAS_DATA
from kbootstrap.components.footprint import CONTROL_PLANE_UNITS
from kbootstrap.components.node import kubelet
from kbootstrap.engine.checks import wait_for_check
from kbootstrap.engine.playbook import Playbook
from kbootstrap.errors import Advice, PreflightFailed
from kbootstrap.events import Note, Sink, reported_phase
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.facts.system.paths import PathState
from kbootstrap.hosts.connected import Hosts
from kbootstrap.hosts.foreign_daemons import (
    APISERVER,
    BACKED_UP_FILES,
    ENCRYPTION_FLAG,
    credential_facts,
    credentials_of,
    daemon_facts,
    daemon_versions,
    restore_obstacles,
)
from kbootstrap.kube.requests import ApiRequest, fetch
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.forks import line_of
from kbootstrap.model.policy.membership import quorum
from kbootstrap.operations.backup.install import InstallBackups, fetch_tools, plan_foreign
from kbootstrap.operations.nodes.deletion import delete_nodes
from kbootstrap.operations.restore.earlier import Earlier
from kbootstrap.operations.restore.start import record_end, restart_system_workloads
from kbootstrap.operations.restore.steps import (
    STAGE,
    STOPPED_UNITS,
    UNDONE,
    PhaseSteps,
    always,
    fence,
    move_data_aside,
    move_data_back,
    restore_snapshot,
    unfence,
)
from kbootstrap.operations.restore.survivors import previous_clusters
from kbootstrap.operations.restore.validation import HAS_WAL, SPACES, STATUS
from kbootstrap.operations.runner.proposal import Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.rotation import exclusive_keys, parse_valid
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.component import ExtraSteps
from kbootstrap.planning.initial_facts import gather_initial_facts
from kbootstrap.planning.planner import PlanContext
from kbootstrap.shell import Script, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_START_KUBELET = sh(t"! systemctl cat {kubelet.UNIT} >/dev/null 2>&1 || systemctl start --no-block {kubelet.UNIT}")


STATIC_POD_SECONDS = 180
"""Timeout for a static pod, which may crash and back off until etcd or the API is there."""
_DNS = "/apis/apps/v1/namespaces/kube-system/deployments/coredns"


class ForeignInstallation:
    """The Installation of a kubeadm or kubespray cluster."""

    @property
    def phases(self) -> Mapping[str, PhaseSteps]:
        return {
            "prepare": lambda ctx, *_: etcd_tools(ctx) if ctx.host.is_etcd else [],
            "fence": lambda ctx, *more: [*fence(ctx, *more), *_stop_static_pods(ctx), *_disable_former_line(ctx)],
            "aside": move_data_aside,
            "etcd": lambda ctx, *more: [restore_snapshot(ctx, *more), _start_etcd(ctx)],
            "back": lambda ctx, *more: [move_data_back(ctx, *more), _start_etcd(ctx)],
            "unfence": lambda ctx, *more: [*unfence(ctx, *more), _start_stopped(ctx)],
        }

    def gather(
        self, run: Run, *, preflight: bool = True, goes_back: bool = False, version: str = ""
    ) -> tuple[Run, dict[str, Facts]]:
        cluster = run.cluster
        more: dict[str, list[Fact[Any]]] = {name: daemon_facts(cluster.host(name)) for name in run.connections}
        gathered = gather_initial_facts(cluster, run.connections, more)
        host_facts = on_all(run.connections, lambda name, host: _read_files(cluster, name, host, gathered[name].facts))
        if problems := [
            problem
            for name, facts in host_facts.items()
            for problem in restore_obstacles(cluster, cluster.host(name), facts)
        ]:
            is_bare = not any(facts.get(APISERVER, None) for facts in host_facts.values())
            message = f"the control plane of {layout_of(cluster).tool} would not start again"
            raise PreflightFailed(
                message, problems, hint=_new_hosts_advice(cluster) if is_bare else None, code="control-plane-broken"
            )
        versions = {name: daemon_versions(cluster, facts) for name, facts in host_facts.items()}
        return replace(run, cluster=replace(cluster, kept_versions=versions)), host_facts

    def current_keys(self, run: Run, facts: Mapping[str, Facts]) -> None:
        return None

    def restored_keys(self, run: Run, facts: Mapping[str, Facts], archive: Archive, *, force: bool) -> Pki:
        """Return temporary keys with which an apiserver reads the backup as the hosts' own will."""
        hosts, backup = {host.name: facts[host.name] for host in run.cluster.control_planes}, archive.keys
        known = [path for path in (paths.CA_CERTIFICATE, paths.SERVICE_ACCOUNT_PUBLIC) if path in backup]
        own = [of_host[file].content for of_host in hosts.values() for file in credentials_of(of_host[APISERVER])]
        if known and not force and not any(backup[path].strip() in content for path in known for content in own):
            raise PreflightFailed(
                "the hosts have another CA and service account key than the backup, as after `kubeadm init`",
                hint=Advice(
                    "{} restores it anyway, and earlier kubeconfigs and tokens stay invalid; ",
                    (*run.request.arguments, "--skip-validation"),
                )
                + _new_hosts_advice(run.cluster),
                code="backup-of-other-cluster",
            )
        pki = create_pki(run.cluster.name, datetime.now(UTC), 1)  # its encryption reads only what is not encrypted
        files = {
            name: of_host[PathState(path)].content
            for name, of_host in hosts.items()
            if (config := of_host[APISERVER]) and (path := config.paths.get(ENCRYPTION_FLAG))
        }
        configs = dict.fromkeys(hosts, pki.encryption) | parse_valid(files)
        older = parse_valid({BACKUP: backup.get(paths.ENCRYPTION_CONFIG, b"")}).get(BACKUP)
        lacking = {name: exclusive_keys(older, [config]) if older else [] for name, config in configs.items()}
        for name, key in ((name, key) for name, keys in lacking.items() for key in keys):
            text = f"its apiserver lacks the backup's encryption key {key}; if Secrets cannot be read, add it"
            run.emit(Note(f"{text}: {BACKED_UP_FILES}", name, "warning"))
        return replace(pki, encryption=configs[max(lacking, key=lambda name: len(lacking[name]))])

    def is_bare(self, run: Run) -> bool:
        return False

    def reinstalled(self, hosts: Hosts, names: Collection[str]) -> list[str]:
        """Those have neither the daemons of their roles nor data. Only their tool can add them."""
        wanted: tuple[Fact[Any], ...] = (ETCD_CONFIG, APISERVER, HAS_DATA)
        host_facts = on_all(
            hosts.connections_to(map(hosts.cluster.host, names)), lambda _name, host: read_facts(host, wanted)
        )
        return [name for name, facts in host_facts.items() if not any(facts[fact] for fact in wanted)]

    def intact_members(self, run: Run, earlier: Earlier) -> frozenset[str]:
        """No `up` follows that would make a member without data join again."""
        return frozenset(name for name, cluster in previous_clusters(run, earlier).items() if cluster)

    def data_space(self, cluster: Cluster, host: Host, facts: Facts) -> DiskSpace:
        return SPACES[etcd.DATA]

    def serves(self, led: int, members: int) -> bool:
        """kubeadm's first member leads an empty cluster of its own when it has lost its data."""
        return led >= quorum(members)

    def plan(
        self, run: Run, facts: Mapping[str, Facts], playbook: Playbook, pki: Pki | None, steps: ExtraSteps
    ) -> PlanContext:
        tools = fetch_tools(run.cluster, run.connections, facts, FALLBACK.files(release_of(run.cluster).etcd), run.emit)
        return plan_foreign(run.cluster, run.connections, facts, tools, playbook, steps)

    def take_defaults(self, run: Run, facts: Mapping[str, Facts], archive: Archive) -> list[Stage]:
        return []

    def start(self, run: Run, facts: Mapping[str, Facts], without: Collection[str], end: Script) -> list[Stage]:
        title = "wait for the control plane, and restart the system workloads that cache API objects"
        start = action("start", title, lambda run: _finish(run, without, end), reported=False)
        if not _has_former_line(run):
            return [start]
        return [start, action("backups", "point the backups at the fork's directory", _install_backups, reported=False)]


def _former_line(cluster: Cluster) -> Script:
    """Return the shell condition that a fork's host had backups set up before, which would go to its parent's."""
    return sh(t"[ -e {JOB.config} ] && ! grep -q {line_of(cluster.forks)} {JOB.config}")


def _has_former_line(run: Run) -> bool:
    hosts = run.connections_to(run.cluster.etcd_members) if run.cluster.forks and run.cluster.settings.backup.on else {}
    return any(on_all(hosts, lambda _name, host: host.run(_former_line(run.cluster)).ok).values())


def _disable_former_line(ctx: HostContext) -> list[Step]:
    if not (ctx.cluster.forks and ctx.host.is_etcd):
        return []
    script = sh(t"for unit in {TIMER} {RECORDER}; do systemctl disable $unit 2>/dev/null || true; done")
    return [Command("disable the backups of the parent", script, unless=sh(t"! {{ {_former_line(ctx.cluster)}; }}"))]


def _install_backups(run: Run) -> None:
    for stage in InstallBackups(run.request).propose(run).stages:
        stage.apply(run, stage.plan)


def _stop_static_pods(ctx: HostContext) -> list[Step]:
    halt = map(layout_of(ctx.cluster).halt, CONTROL_PLANE_UNITS)
    return [always("stop the control plane's static pods", *halt)] if ctx.host.is_control_plane else []


def _start_etcd(ctx: HostContext) -> Step:
    """A new kubelet has also forgotten the back-off of a member that kept crashing."""
    reset = sh(t"systemctl reset-failed {etcd.UNIT} 2>/dev/null || true")
    return always("start etcd", reset, layout_of(ctx.cluster).start(etcd.UNIT), _START_KUBELET)


def _start_stopped(ctx: HostContext) -> Step:
    pods = map(layout_of(ctx.cluster).start, CONTROL_PLANE_UNITS if ctx.host.is_control_plane else ())
    enabled = sh(t"""\
for unit in {STOPPED_UNITS}; do
  [ "$(systemctl is-enabled $unit 2>/dev/null)" != enabled ] || systemctl start --no-block $unit
done""")
    return always("start what was stopped", *pods, _START_KUBELET, enabled)


def _new_hosts_advice(cluster: Cluster) -> str:
    if cluster.kubernetes.series not in load_catalogue().releases:
        return REBUILD
    return f"{REBUILD}; or, to restore onto bare hosts as a kbootstrap cluster, remove `cluster.managed_by`"


def _read_files(cluster: Cluster, name: str, connection: Connection, facts: Facts) -> Facts:
    """Add the daemons' credentials to a host's facts, and its member's state under the facts of kbootstrap's layout."""
    files = credential_facts(cluster.host(name), facts)
    member: dict[Fact[Any], Fact[Any]] = {}
    if (config := facts.get(ETCD_CONFIG, None)) and (data := config.data_directory):
        member = {STATUS: layout_of(cluster).etcd_status, HAS_DATA: Succeeds(sh(t"[ -d {data}/member ]"))}
        member |= {HAS_WAL: Succeeds(sh(t"[ -d {data}/member/wal ]"))}
        member |= {SPACES[etcd.DATA]: DiskSpace(data), SPACES[STAGE]: SPACES[STAGE]}
    added = read_facts(connection, (*files, *member.values()))
    return facts.merged(added).merged(Facts({own: added[fact] for own, fact in member.items()}))


def _finish(run: Run, without: Collection[str], end: Script) -> None:
    """Wait for the static pods and kubelets that the last phase has started, and finish."""
    cluster, hosts = run.cluster, run.connections

    def wait(name: str, _host: Connection) -> None:
        scope, logs = CheckContext(cluster, cluster.host(name), ()), "on the host: crictl ps --all; crictl logs ID"
        balancer = "repair the load balancer, or give the endpoint's address to a control-plane host"
        with reported_phase(run.emit, "start", name):
            for check, hint in ((apiserver_ready, logs), (controllers_healthy, logs), (endpoint_ready, balancer)):
                patient = replace(check(scope), hint=hint, deadline=STATIC_POD_SECONDS, interval=1)
                wait_for_check(patient, name, hosts, cluster.settings.timeouts.scale)

    on_all({host.name: hosts[host.name] for host in cluster.control_planes if host.name in hosts}, wait)
    delete_nodes(cluster, hosts, without, run.emit)
    first = hosts[cluster.first_control_plane.name]
    _restart_agents(cluster, first, run.emit, undone=end == UNDONE)
    dns = fetch(first, ApiRequest(_DNS), "CoreDNS cannot be read from the API", may_be_missing=True)
    restart_system_workloads(cluster, hosts, run.emit, dns=dns.ok)
    record_end(hosts, end)


def _restart_agents(cluster: Cluster, host: Connection, emit: Sink, *, undone: bool) -> None:
    """Restart kube-proxy, which has backed off from the API, and would forward to the former DNS pods for a minute.

    If a restore was `undone`, all DaemonSets in the hosts' network restart: they wait for a revision that is gone.
    """
    query = "daemonsets" if undone else "namespaces/kube-system/daemonsets?labelSelector=k8s-app%3Dkube-proxy"
    kubectl, seconds = layout_of(cluster).kubectl, cluster.settings.timeouts.scaled(STATIC_POD_SECONDS)
    with reported_phase(emit, "agents", host.name):
        listed = fetch(host, ApiRequest(f"/apis/apps/v1/{query}"), "the DaemonSets cannot be listed").items
        agents = [
            sh(t"--namespace={item['metadata']['namespace']} daemonset/{item['metadata']['name']}")
            for item in listed
            if item["spec"]["template"]["spec"].get("hostNetwork")
        ]
        for agent in agents:
            host.run(sh(t"{kubectl} rollout restart {agent}")).require(f"{agent} cannot be restarted")
        for agent in agents:
            if not host.run(sh(t"{kubectl} rollout status {agent} --timeout={seconds}s"), timeout=2 * seconds).ok:
                emit(Note(f"some pods have not restarted yet: kubectl rollout status {agent}", level="warning"))
