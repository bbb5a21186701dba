"""`status`: the state of each cluster component. Works on a broken cluster, and reports why a value is unknown."""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cached_property, partial
from statistics import median
from typing import Any

from kbootstrap.components.cluster import renewal
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.daemons import daemons
from kbootstrap.components.etcd.members import HAS_DATA, current_list
from kbootstrap.components.footprint import CONTROL_PLANE_UNITS, expected_units
from kbootstrap.components.node import kubelet
from kbootstrap.components.node.kube_proxy import IPVS_LINK
from kbootstrap.distros.facts import PendingUpdates
from kbootstrap.engine.journal import parse_entries
from kbootstrap.engine.lock import LockOwner, parse_owner_file
from kbootstrap.errors import KbootstrapError, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.certificates import Expiry, by_expiry
from kbootstrap.facts.installed.drills import DrillMarker, DrillMarkerFile
from kbootstrap.facts.installed.etcd import MemberStatus
from kbootstrap.facts.installed.health import Health, HealthResult
from kbootstrap.facts.installed.maintenance import MAINTENANCE, Maintenance, newest_record
from kbootstrap.facts.installed.renewal import LastRenewal, Renewal, TimerError
from kbootstrap.facts.installed.runs import HOST_JOURNAL, OWNER_FILE, LastLines, LockOwnerFile
from kbootstrap.facts.installed.volume_backups import LastVolumeRun
from kbootstrap.facts.kubernetes.claims import BoundClaim, ClaimsToBackUp
from kbootstrap.facts.kubernetes.leases import LeaseAges
from kbootstrap.facts.kubernetes.nodes import ApiState, ApiView, Replicas
from kbootstrap.facts.kubernetes.objects import MissingObjects
from kbootstrap.facts.kubernetes.pending import StuckPods
from kbootstrap.facts.kubernetes.reconciling import IncompleteDeployments
from kbootstrap.facts.kubernetes.releases import ReleaseKey, StatusReleases, latest_revisions
from kbootstrap.facts.kubernetes.workloads import Workload, WorkloadReplicas
from kbootstrap.facts.network.dns import DnsResponse
from kbootstrap.facts.system.boot import RebootDue
from kbootstrap.facts.system.disks import DiskSpace, FileSystem
from kbootstrap.facts.system.identity import Identity
from kbootstrap.facts.system.units import UnitState
from kbootstrap.facts.system.updates import Updates
from kbootstrap.health.advice import RESTORE_FILES
from kbootstrap.health.preflight.clocks import Clock, check_clocks
from kbootstrap.health.preflight.disks import space_facts
from kbootstrap.health.status.backups import Overview, summarize
from kbootstrap.health.status.balancing import (
    Forwarding,
    UnusedApiServer,
    balancing_facts,
    ipvs_entries,
    is_director,
    unused_apiservers,
    unused_by_directors,
)
from kbootstrap.health.status.certificates import renew_before
from kbootstrap.health.status.data_loss import KnownRevision, emptied_members
from kbootstrap.health.status.foreign import ForeignChecks, foreign_checks, foreign_facts, further_facts
from kbootstrap.health.status.late import is_running, late_facts
from kbootstrap.health.status.outcomes import Outcomes, evidence_facts, outcome_facts, outcomes
from kbootstrap.health.status.runtime import HostRuntime, Runtime, cause_facts, runtime, runtime_facts
from kbootstrap.hosts.backup_program import BACKUPS, CHANGES
from kbootstrap.hosts.gather import ReadFailure, follow_up, gather_facts, gather_facts_over
from kbootstrap.hosts.identity import ClusterIdentity
from kbootstrap.hosts.lost import lost_host_advice
from kbootstrap.layouts.catalogue import OWN, layout_of
from kbootstrap.layouts.layout import Layout
from kbootstrap.model.cluster import Cluster, Host, backs_up_volumes
from kbootstrap.model.policy.membership import divergent_hosts
from kbootstrap.model.sections.addons import enabled_addons
from kbootstrap.model.values.families import IpAddress
from kbootstrap.pki import paths
from kbootstrap.pki.certificate import is_premature, needs_renewal
from kbootstrap.pki.paths import CA_CERTIFICATES
from kbootstrap.records.admission import DEPARTURES
from kbootstrap.records.history import PastRun, merge_runs, newest_drills
from kbootstrap.records.inventory_history import history_facts, inventory_problems
from kbootstrap.records.record import Unfinished
from kbootstrap.records.restore_record import RECORD_FACTS
from kbootstrap.records.unfinished import operation_facts, unfinished_operations
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import MAX_PARALLEL

UNKNOWN = "unknown"

_JOURNAL = LastLines(HOST_JOURNAL, 100)
"""The start and end entries of recent runs: enough for two suites of drills."""
_LOCK = LockOwnerFile(OWNER_FILE)
_NODES = ApiState()
_RELEASES = StatusReleases()
_SHARED = (ApiState, WorkloadReplicas, StatusReleases, MissingObjects, LeaseAges, StuckPods, IncompleteDeployments)
"""The kinds of facts that are the same through every apiserver. The others are asked only if the first one fails."""
_CLAIMS = ClaimsToBackUp()
_RENEWAL = LastRenewal()
_TIMER_ERROR = TimerError()
_DRILL = DrillMarkerFile()
_REBOOT = RebootDue()
_UPDATES = PendingUpdates()
_ETCD_DISK = DiskSpace(etcd.DATA)

LEASE_NAMES = {"kube-controller-manager.service": "kube-controller-manager", "kube-scheduler.service": "kube-scheduler"}


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The API endpoint as seen from the hosts: which got a response, and why the others did not.

    LVS load balancers are excluded: the VIP holder's request to the VIP stays on that host, or has the VIP as source.
    """

    address: str
    responded: tuple[str, ...]
    failed: Mapping[str, str]
    seconds: float | None
    """The median response time."""


@dataclass(frozen=True, slots=True)
class DaemonStatus:
    """A control-plane daemon on a host; `health` is None if the host could not be queried."""

    host: str
    unit: str
    active: str
    health: HealthResult | None
    is_leader: bool = False


@dataclass(frozen=True, slots=True)
class StoppedUnit:
    """A managed service that is not running."""

    host: str
    unit: str
    state: str


@dataclass(frozen=True)
class Status:
    """The state of a cluster. A value of None means that it could not be determined."""

    cluster: str
    version: str
    seen_at: datetime
    hosts: tuple[str, ...]
    unreachable: Mapping[str, ReadFailure]
    endpoint: Endpoint
    vip: str | None
    """The virtual IP; None in endpoint modes without one."""
    vip_holders: tuple[str, ...]
    unused_apiservers: tuple[UnusedApiServer, ...]
    forwarding: tuple[Forwarding, ...]
    """The IPVS entries of load balancers that use LVS."""
    members: Mapping[str, MemberStatus | None]
    stale_member_lists: tuple[str, ...]
    """Hosts whose etcd member list differs from the majority's."""
    disks: Mapping[str, FileSystem]
    """Space on the etcd data disk of each host that could be read."""
    daemons: tuple[DaemonStatus, ...]
    stopped: tuple[StoppedUnit, ...]
    api: ApiView | None
    missing_nodes: tuple[str, ...]
    certificates: Mapping[str, Expiry | None]
    """The first certificate to expire on each host."""
    backups: Overview | None
    """The backups known to the etcd hosts, without querying the targets; None if backups are not enabled."""
    drills: Mapping[str, DrillMarker]
    """The marker files that running or interrupted drills have left, by host."""
    last_drills: tuple[PastRun, ...]
    """The latest run of each drill, from any machine, oldest first."""
    last_run: PastRun | None
    pending_reboots: tuple[str, ...]
    """The hosts that a `reboot` has marked and not rebooted yet."""
    lock: LockOwner | None
    addons: Mapping[str, Replicas | None] = field(default_factory=dict)
    """For each add-on in the inventory, its pods or the nodes that run its service; None if it has no pods or the API
    does not report them."""
    charts: Mapping[str, str] = field(default_factory=dict)
    """The Helm status of each chart in the inventory, such as "deployed", or UNKNOWN; empty if it has no release."""
    due_certificates: Mapping[str, Expiry] = field(default_factory=dict)
    """For each host, the first certificate to expire among those due for renewal."""
    renewal: Renewal | None = None
    """The last run of the schedule that renews certificates; None if there is no schedule."""
    renewal_timers: Mapping[str, str] = field(default_factory=dict)
    """The hosts that renew their own certificates, each with the reason why that keeps failing, or an empty string."""
    first_ca: Expiry | None = None
    """The CA that expires first."""
    control_planes: tuple[str, ...] = ()
    non_members: tuple[str, ...] = ()
    """etcd hosts that the leader does not list as members."""
    with_etcd_data: tuple[str, ...] = ()
    foreign_nodes: tuple[str, ...] = ()
    """Nodes in the API that are not nodes in the inventory."""
    runtime: Runtime | None = None
    """The results of the runtime checks; None if they were skipped."""
    maintenance: Mapping[str, Maintenance] = field(default_factory=dict)
    """The hosts that `node drain` has taken out of service."""
    updates: Mapping[str, Updates] = field(default_factory=dict)
    """The pending OS updates of each host; empty if they were not read."""
    reboot_reasons: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Why installed updates need a reboot, for each host that needs one."""
    foreign: ForeignChecks | None = None
    """What replaces the runtime checks in a cluster that another tool manages."""
    other_vips: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The holders of each further VIP: those of additional VRRP instances, former ones, and IPv6 ones."""
    unfinished: tuple[Unfinished, ...] = ()
    """The operations that have begun and not ended, oldest first; empty if the runtime checks were skipped."""
    identity: ClusterIdentity = field(default_factory=ClusterIdentity)
    mismatches: Mapping[str, Problem] = field(default_factory=dict)
    """The hosts that count as unreachable because their address leads to another machine."""
    inventory_problems: tuple[Problem, ...] = ()
    if_lost: str = ""
    """The advice for the unreachable hosts if they are lost permanently."""
    claims: tuple[BoundClaim, ...] | None = None
    """The claims that should have a backup; read only if backups are enabled."""
    emptied: Mapping[str, KnownRevision] = field(default_factory=dict, repr=False)
    """The hosts whose etcd members have lost their data, and run without it."""
    layout: Layout = field(default=OWN, repr=False)
    rejoin: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The advice for each etcd host if its member has lost its data, and the others have a quorum."""
    outcomes: Outcomes | None = None
    """None if the runtime checks were skipped."""
    late_members: tuple[str, ...] = ()
    """The etcd hosts whose members run, but have not responded in time. They may well be working."""
    file_systems: Mapping[str, Sequence[FileSystem]] = field(default_factory=dict, repr=False)
    """The file systems that each host's daemons write to."""
    open_nodes: tuple[str, ...] = field(default=(), repr=False)
    """The nodes that accept any pod, according to the inventory."""
    clock_problems: tuple[Problem, ...] = ()

    @property
    def hosts_read(self) -> tuple[str, ...]:
        """The hosts whose facts could be read."""
        return tuple(host for host in self.hosts if host not in self.unreachable)

    @property
    def host_runtimes(self) -> Mapping[str, HostRuntime]:
        """The results of the runtime checks by host; empty if they were skipped."""
        return self.runtime.hosts if self.runtime else {}

    @property
    def dns_responses(self) -> Mapping[str, Sequence[DnsResponse]]:
        """The responses to each node's DNS queries; empty if they were skipped."""
        return self.foreign.dns if self.foreign else {name: host.dns for name, host in self.host_runtimes.items()}

    @property
    def intact_members(self) -> Mapping[str, MemberStatus]:
        """The etcd members that respond, except the emptied ones."""
        return {host: member for host, member in self.members.items() if member and host not in self.emptied}

    @property
    def has_quorum(self) -> bool:
        """Whether an intact etcd member has a leader."""
        return any(member.leader for member in self.intact_members.values())

    @property
    def ready_apiservers(self) -> list[str]:
        """The hosts whose apiservers report that they are ready, which they do only while etcd serves them."""
        apiservers = (daemon for daemon in self.daemons if daemon.unit == kube_apiserver.UNIT)
        return [daemon.host for daemon in apiservers if daemon.health and daemon.health.ok]

    @property
    def working_nodes(self) -> set[str]:
        """The nodes that are Ready and in service, and whose kubelets run."""
        ready = {node.name for node in self.api.nodes if node.ready == "True"} if self.api else set()
        stopped = {service.host for service in self.stopped if service.unit == kubelet.UNIT}
        return ready.intersection(self.hosts_read) - stopped - {*self.maintenance}

    @cached_property
    def _stopped_states(self) -> Mapping[tuple[str, str], str]:
        return {(service.host, service.unit): service.state for service in self.stopped}

    @property
    def leaving(self) -> set[str]:
        """The hosts whose removal or replacement is unfinished."""
        return {host for operation in self.unfinished if operation.kind in DEPARTURES for host in operation.hosts}

    def is_removed_member(self, host: str) -> bool:
        """Whether a host's etcd is down, and has the data of a member that was removed."""
        return host in self.non_members and host in self.with_etcd_data and not self.members[host]

    def has_damaged_files(self, host: str) -> bool:
        """Whether managed files of a host are known to have been changed or lost."""
        runtime = self.host_runtimes.get(host)
        return runtime is not None and bool(runtime.drifted or runtime.bad_credentials)

    def is_crashing(self, host: str, unit: str) -> bool:
        """Whether systemd keeps restarting a unit."""
        runtime = self.host_runtimes.get(host)
        restarts = runtime.restarts.get(unit) if runtime else None
        state = self._stopped_states.get((host, unit), "")
        if restarts is None or state.startswith(("inactive", "not installed")):
            return False
        return restarts.looping or "auto-restart" in state

    def is_down(self, host: str, unit: str) -> bool:
        """Whether a unit is not running, or keeps crashing."""
        return (host, unit) in self._stopped_states or self.is_crashing(host, unit)

    def is_hung(self, host: str, unit: str) -> bool:
        """Whether a unit is known to hang now."""
        return host in self.host_runtimes and unit in self.host_runtimes[host].hangs.current

    def restart_advice(self, host: str, unit: str) -> str:
        """Return the advice for a running but unhealthy unit: restart it, or restore its host's files if damaged."""
        if self.has_damaged_files(host):
            return RESTORE_FILES
        if host in self.host_runtimes and unit in self.host_runtimes[host].missing:
            return "do not restart it yet: it could not start again"
        return f"on the host: `systemctl restart {unit}`; the cause is in journalctl -u {unit}"


def read_status(cluster: Cluster) -> Status:
    """Read the status of the reachable hosts. Never raises because of the cluster's state."""

    def facts_of(host: Host) -> Sequence[Fact[Any]]:
        return (*all_facts(cluster, host), *history_facts(host), *_reader(cluster).overview_facts(cluster, host))

    began = time.time()
    gathered = gather_facts(cluster, facts_of, partial(second_facts, cluster))
    status = build_full_status(cluster, gathered.seen, gathered.unread, datetime.now(UTC))
    status = replace(status, clock_problems=_skewed_clocks(cluster, gathered.seen, began, time.time()))
    outdated = tuple(inventory_problems(cluster, gathered.seen))
    return replace(status, identity=gathered.identity, mismatches=gathered.mismatches, inventory_problems=outdated)


def all_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """The facts that `build_full_status` needs from a host at first."""
    own = _reader(cluster).runtime_facts(cluster, host)
    facts = (*status_facts(cluster, host), *own, *outcome_facts(cluster, host), *operation_facts(host))
    return facts if host == cluster.first_control_plane else [fact for fact in facts if not isinstance(fact, _SHARED)]


def _late_facts(
    cluster: Cluster, wanted: Callable[[Cluster, Host], Sequence[Fact[Any]]], facts: Mapping[str, Facts]
) -> Mapping[str, Sequence[Fact[Any]]]:
    shared = [fact for fact in wanted(cluster, cluster.first_control_plane) if isinstance(fact, _SHARED)]
    return late_facts(cluster, facts, shared)


def second_facts(cluster: Cluster, facts: Mapping[str, Facts]) -> Mapping[str, Sequence[Fact[Any]]]:
    """The facts that it needs in view of those, by host: late answers again, and the evidence for failures."""
    late, further = _late_facts(cluster, all_facts, facts), _reader(cluster).further_facts(cluster, facts)
    return {name: (*late[name], *evidence_facts(of_host), *further.get(name, ())) for name, of_host in facts.items()}


def _skewed_clocks(cluster: Cluster, facts: Mapping[str, Facts], began: float, ended: float) -> tuple[Problem, ...]:
    """Compare the hosts' clocks, each of which was read at some time between `began` and `ended`."""
    middle, error = (began + ended) / 2, (ended - began) / 2
    clocks = {name: Clock(of_host[Identity()].clock - middle, error) for name, of_host in facts.items()}
    return tuple(problem for problem in check_clocks(cluster, clocks) if problem.code == "clock-skew")


def build_full_status(
    cluster: Cluster, facts: Mapping[str, Facts], unreachable: Mapping[str, ReadFailure], now: datetime
) -> Status:
    """Build the cluster's status, including the runtime checks."""
    status = replace(build_status(cluster, facts, unreachable, now), unfinished=unfinished_operations(facts))
    file_systems = {
        name: [of_host[fact] for fact in space_facts(cluster, cluster.host(name)) if fact in of_host]
        for name, of_host in facts.items()
    }
    status = replace(status, outcomes=outcomes(facts), file_systems=file_systems)
    return _reader(cluster).with_runtime(status, cluster, facts)


class _Reader:
    """What `status` reads from kbootstrap's own hosts, where that differs from another tool's."""

    member_facts: Sequence[Fact[Any]] = ()

    def runtime_facts(self, cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
        return (*runtime_facts(cluster, host), *((HAS_DATA,) if host.is_etcd else ()))

    def further_facts(self, cluster: Cluster, facts: Mapping[str, Facts]) -> Mapping[str, Sequence[Fact[Any]]]:
        return {name: [*cause_facts(cluster, cluster.host(name), of_host)] for name, of_host in facts.items()}

    def overview_facts(self, cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
        """Return the facts that only the command `status` shows."""
        return (
            (_UPDATES, _CLAIMS) if host == cluster.first_control_plane and cluster.settings.backup.on else (_UPDATES,)
        )

    def is_endpoint_for_nodes(self, cluster: Cluster) -> bool:
        return cluster.settings.endpoint.mode == "local"

    def emptied(self, cluster: Cluster, facts: Mapping[str, Facts]) -> Mapping[str, KnownRevision]:
        """kbootstrap's members never start without their data."""
        return {}

    def with_runtime(self, status: Status, cluster: Cluster, facts: Mapping[str, Facts]) -> Status:
        return replace(status, runtime=runtime(cluster, facts, status.api))


class _ForeignReader(_Reader):
    """What `status` reads from the hosts of kubeadm or kubespray."""

    member_facts = RECORD_FACTS

    def runtime_facts(self, cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
        return (*foreign_facts(cluster, host), *space_facts(cluster, host))

    def further_facts(self, cluster: Cluster, facts: Mapping[str, Facts]) -> Mapping[str, Sequence[Fact[Any]]]:
        return further_facts(cluster, facts)

    def overview_facts(self, cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
        return ()

    def is_endpoint_for_nodes(self, cluster: Cluster) -> bool:
        return True

    def emptied(self, cluster: Cluster, facts: Mapping[str, Facts]) -> Mapping[str, KnownRevision]:
        return emptied_members(cluster, facts)

    def with_runtime(self, status: Status, cluster: Cluster, facts: Mapping[str, Facts]) -> Status:
        if status.emptied:  # such a member lists only itself
            status = replace(status, non_members=(), stale_member_lists=())
        return replace(status, foreign=foreign_checks(cluster, facts), reboot_reasons={})


def _reader(cluster: Cluster) -> _Reader:
    return _ForeignReader() if layout_of(cluster).tool else _Reader()


def read_basic_status(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    failures: Mapping[str, KbootstrapError] | None = None,
    at_once: int = MAX_PARALLEL,
    *,
    asks_again: bool = True,
) -> Status:
    """Read the status, without runtime checks, over open connections. `failures` explains the missing connections.

    A caller that polls can do without `asks_again`, which waits for late answers.
    """
    responses = gather_facts_over(cluster, connections, lambda host: status_facts(cluster, host), failures, at_once)
    if asks_again:
        responses = follow_up(cluster, connections, responses, partial(_late_facts, cluster, status_facts))
    return build_status(cluster, responses.seen, responses.unread, datetime.now(UTC))


def status_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """The facts that `build_status` needs from a host: all of `status` except the runtime checks."""
    layout = layout_of(cluster)
    facts: list[Fact[Any]] = [Identity(), _JOURNAL, _LOCK, _DRILL, _REBOOT, layout.certificates, _RENEWAL]
    facts += [_endpoint(cluster, host)] if _can_query_endpoint(cluster, host) else []
    facts += map(layout.state, expected_units(cluster, host))
    facts += [_TIMER_ERROR] if renewal.TIMER in expected_units(cluster, host) else []
    facts += balancing_facts(cluster, host)
    facts += [] if host.is_only_worker else [MAINTENANCE]
    facts += [LastVolumeRun()] if backs_up_volumes(cluster, host) else []
    if host.is_control_plane:
        facts += [*_health_checks(cluster, host).values(), _NODES]
        facts += [_addon_pods(cluster)] if _addon_pods(cluster).workloads else []
        facts += [_RELEASES] if cluster.settings.charts else []
    if host.is_etcd:
        facts += [layout.etcd_status, layout.etcd_members, _ETCD_DISK]
        facts += _reader(cluster).member_facts
        facts += [BACKUPS] if cluster.settings.backup.on else []
        facts += [CHANGES] if cluster.settings.backup.continuous else []
    return facts


def _can_query_endpoint(cluster: Cluster, host: Host) -> bool:
    """Whether the host has a route to the endpoint, and the cluster's CA certificate."""
    is_for_nodes = _reader(cluster).is_endpoint_for_nodes(cluster)
    return host.is_node or not (is_for_nodes or is_director(cluster, host))


def _endpoint(cluster: Cluster, host: Host) -> Health:
    return Health(f"https://{cluster.api_server_for(host)}/readyz", paths.CA_CERTIFICATE)


def _health_checks(cluster: Cluster, host: Host) -> dict[str, Health]:
    return {
        daemon.unit: daemon.health
        for daemon in daemons(cluster, host)
        if daemon.health and daemon.unit in CONTROL_PLANE_UNITS
    }


def build_status(
    cluster: Cluster, facts: Mapping[str, Facts], unreachable: Mapping[str, ReadFailure], now: datetime
) -> Status:
    """Build the cluster's status from the facts of the hosts that responded."""
    views = (facts.get(_NODES, None) for name, facts in facts.items() if cluster.host(name).is_control_plane)
    api = next(filter(None, views), None)
    vip, layout = cluster.settings.endpoint.vip, layout_of(cluster)
    forwarding = ipvs_entries(cluster, facts)
    lines = dict.fromkeys(line for facts in facts.values() for line in facts[_JOURNAL].splitlines())  # most are equal
    runs = merge_runs(parse_entries("\n".join(lines)))
    locks = [note[1] for facts in facts.values() if (note := parse_owner_file(facts[_LOCK])) is not None]
    expiries = {name: by_expiry(facts[layout.certificates]) for name, facts in facts.items()}
    cas = [expiry for of_host in expiries.values() for expiry in of_host if expiry.path in CA_CERTIFICATES]
    renewals = [last for facts in facts.values() if (last := facts.get(_RENEWAL, None))]
    etcd_facts = {host.name: facts[host.name] for host in cluster.etcd_members if host.name in facts}
    members = {name: facts[layout.etcd_status] for name, facts in etcd_facts.items()}
    backups = {name: facts[BACKUPS] for name, facts in etcd_facts.items() if cluster.settings.backup.on}
    changes = {name: facts[CHANGES] for name, facts in etcd_facts.items() if cluster.settings.backup.continuous}
    volumes = {name: run for name, facts in facts.items() if (run := facts.get(LastVolumeRun(), None))}
    drained = {entry.host: entry for entry in newest_record(facts.values()).hosts}
    declared = [host.name for host in cluster.nodes]
    registered = [node.name for node in api.nodes] if api else []
    lost = [host.name for host in cluster.hosts if host.name in unreachable and host.name not in drained]
    return Status(
        cluster=cluster.name,
        layout=layout,
        emptied=_reader(cluster).emptied(cluster, facts),
        rejoin={host.name: layout.rejoin_advice(cluster, host) for host in cluster.etcd_members},
        version=str(cluster.kubernetes),
        seen_at=now,
        hosts=tuple(host.name for host in cluster.hosts),
        unreachable=unreachable,
        if_lost=lost_host_advice(cluster, lost) if lost else "",
        endpoint=_endpoint_state(cluster, facts),
        vip=str(vip) if vip else None,
        vip_holders=_holders(cluster, facts, vip) if vip else (),
        other_vips={str(ip): _holders(cluster, facts, ip) for ip in cluster.with_vips6(cluster.vips) if ip != vip},
        unused_apiservers=(*unused_apiservers(cluster, facts), *unused_by_directors(cluster, forwarding)),
        forwarding=forwarding,
        members={host.name: members.get(host.name) for host in cluster.etcd_members},
        late_members=tuple(
            name for name, member in members.items() if member is None and is_running(cluster, facts[name], etcd.UNIT)
        ),
        stale_member_lists=divergent_hosts(
            {name: [member.id for member in facts[layout.etcd_members]] for name, facts in etcd_facts.items()}
        ),
        disks={name: facts[_ETCD_DISK] for name, facts in etcd_facts.items()},
        daemons=tuple(_daemon_states(cluster, facts, api)),
        stopped=tuple(_stopped_units(cluster, facts)),
        api=api,
        missing_nodes=tuple(name for name in declared if name not in registered) if api else (),
        non_members=_non_members(cluster, etcd_facts),
        with_etcd_data=tuple(name for name, facts in etcd_facts.items() if facts.get(HAS_DATA, False)),
        foreign_nodes=tuple(name for name in registered if name not in declared),
        backups=replace(summarize(backups, None, members.values(), now, changes), volumes=volumes)
        if cluster.settings.backup.on
        else None,
        certificates={name: next(iter(of_host), None) for name, of_host in expiries.items()},
        due_certificates={
            name: due for name, of_host in expiries.items() if (due := _first_due(cluster, of_host, now))
        },
        renewal=max(renewals, key=lambda attempt: attempt.at, default=None),
        renewal_timers={
            name: facts[_TIMER_ERROR]
            for name, facts in facts.items()
            if _TIMER_ERROR in facts and facts[layout.state(renewal.TIMER)].loaded
        },
        open_nodes=tuple(node.name for node in cluster.nodes if not kubelet.taints(node)),
        control_planes=tuple(host.name for host in cluster.control_planes),
        first_ca=min(cas, key=lambda ca: ca.not_after, default=None),
        drills={name: mark for name, facts in facts.items() if (mark := facts[_DRILL]) is not None},
        last_drills=newest_drills(runs),
        last_run=next(iter(runs[-1:]), None),
        pending_reboots=tuple(name for name, facts in facts.items() if facts[_REBOOT].run),
        lock=next(iter(locks), None),
        addons=_addons(cluster, facts),
        claims=next((claims for facts in facts.values() if (claims := facts.get(_CLAIMS, None)) is not None), None),
        charts=_charts(cluster, facts),
        maintenance={host.name: drained[host.name] for host in cluster.hosts if host.name in drained},
        updates={name: facts[_UPDATES] for name, facts in facts.items() if _UPDATES in facts},
        reboot_reasons={name: reasons for name, facts in facts.items() if (reasons := facts[_REBOOT].reasons)},
    )


def _holders(cluster: Cluster, facts: Mapping[str, Facts], vip: IpAddress) -> tuple[str, ...]:
    """The hosts that have the VIP, other than as a Service's external IP in kube-proxy's IPVS mode."""

    def holds(name: str) -> bool:
        links = (link for link in facts[name][Identity()].interfaces if link.name != IPVS_LINK)
        return any(own.ip == vip for link in links for family in (link.addresses, link.addresses6) for own in family)

    return tuple(host.name for host in cluster.vip_hosts if host.name in facts and holds(host.name))


def _first_due(cluster: Cluster, expiries: Sequence[Expiry], now: datetime) -> Expiry | None:
    due = (
        expiry
        for expiry in expiries
        if needs_renewal(expiry.not_before, expiry.not_after, now, renew_before(cluster, expiry.path))
    )
    return min(due, key=lambda expiry: not is_premature(expiry.not_before, now), default=None)


def _addon_pods(cluster: Cluster) -> WorkloadReplicas:
    addons = (entry.addon for entry in enabled_addons(cluster.settings.addons))
    return WorkloadReplicas(tuple(Workload(addon.namespace, name) for addon in addons for name in addon.ready))


def _addons(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, Replicas | None]:
    wanted = _addon_pods(cluster)
    responses = (facts[host.name].get(wanted, {}) for host in cluster.control_planes if host.name in facts)
    pods = next(filter(None, responses), {}) if wanted.workloads else {}
    replicas: dict[str, Replicas | None] = {}
    for name, addon, *_ in enabled_addons(cluster.settings.addons):
        if addon.service is not None:
            replicas[name] = _nodes_with(cluster, addon.service, facts)
            continue
        counts = [pods.get(Workload(addon.namespace, workload)) for workload in addon.ready]
        present = [count for count in counts if count is not None]
        complete = len(present) == len(counts)
        replicas[name] = Replicas(sum(c.wanted for c in present), sum(c.ready for c in present)) if complete else None
    return replicas


def _nodes_with(cluster: Cluster, service: str, facts: Mapping[str, Facts]) -> Replicas:
    """Count the nodes that should run a service, and those that do."""
    running = [node for node in cluster.nodes if node.name in facts and facts[node.name][UnitState(service)].running]
    return Replicas(len(cluster.nodes), len(running))


def _charts(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, str]:
    listed = [releases for facts in facts.values() if (releases := facts.get(_RELEASES, None)) is not None]
    if not listed:
        return dict.fromkeys(cluster.settings.charts, UNKNOWN)
    states = {key: revision.status for key, revision in latest_revisions(listed[0]).items()}
    return {name: states.get(ReleaseKey(chart.namespace, name), "") for name, chart in cluster.settings.charts.items()}


def _non_members(cluster: Cluster, etcd_facts: Mapping[str, Facts]) -> tuple[str, ...]:
    layout = layout_of(cluster)
    views = {
        name: (member, facts[layout.etcd_members] if member.leader == member.member else ())
        for name, facts in etcd_facts.items()
        if (member := facts[layout.etcd_status])
    }
    current = current_list(cluster, views)
    urls = {url for member in current for url in member.peer_urls}
    if not urls or (layout.tool and urls - {*map(etcd.peer_url, cluster.etcd_members)}):
        return ()  # another tool's members may have DNS names, or addresses in another network
    ids = {member.cluster for member, listed in views.values() if listed == current}
    strangers = {name for name, (member, _) in views.items() if member.cluster not in ids}
    return tuple(h.name for h in cluster.etcd_members if h.name in strangers or etcd.peer_url(h) not in urls)


def _endpoint_state(cluster: Cluster, facts: Mapping[str, Facts]) -> Endpoint:
    queried = (cluster.host(name) for name in facts)
    responses = {h.name: facts[h.name][_endpoint(cluster, h)] for h in queried if _can_query_endpoint(cluster, h)}
    times = [response.seconds for response in responses.values() if response.ok]
    return Endpoint(
        address=f"{cluster.endpoint_host}:{cluster.settings.endpoint.port}",
        responded=tuple(name for name, response in responses.items() if response.ok),
        failed={name: describe_response(response) for name, response in responses.items() if not response.ok},
        seconds=median(times) if times else None,
    )


def describe_response(response: HealthResult) -> str:
    """Describe a health check response in a few words."""
    return "ok" if response.ok else f"HTTP {response.code}" if response.code else response.error or "no response"


def _daemon_states(cluster: Cluster, facts_by_host: Mapping[str, Facts], api: ApiView | None) -> Iterator[DaemonStatus]:
    leaders = {lease.name: lease.holder for lease in api.leases} if api else {}
    if leases := outcomes(facts_by_host).leases:
        leaders |= {name: "" for name, lease in leases.leaders.items() if lease.is_stale}
    for unit in CONTROL_PLANE_UNITS:
        holder = leaders.get(LEASE_NAMES.get(unit, ""), "").rpartition("_")[0]
        for host in cluster.control_planes:
            if host.name not in facts_by_host:
                yield DaemonStatus(host.name, unit, UNKNOWN, None)
                continue
            facts = facts_by_host[host.name]
            leads = bool(holder) and holder == facts[Identity()].hostname
            state, health = facts[layout_of(cluster).state(unit)], facts[_health_checks(cluster, host)[unit]]
            yield DaemonStatus(host.name, unit, state.active, health, leads)


def _stopped_units(cluster: Cluster, facts_by_host: Mapping[str, Facts]) -> Iterator[StoppedUnit]:
    for name, facts in facts_by_host.items():
        for daemon in daemons(cluster, cluster.host(name)):
            state = facts[layout_of(cluster).state(daemon.unit)]
            is_expected = not daemon.optional or state.loaded or state.enabled.startswith("masked")
            if is_expected and state.active != "active":
                how = f"{state.active} ({state.sub})" if state.loaded else "not installed"
                yield StoppedUnit(name, daemon.unit, how)
