"""Start a cluster whose etcd data was replaced."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from kbootstrap.checks.catalogue import (
    CheckContext,
    addons_ready,
    apiserver_ready,
    controllers_healthy,
    dns_ready,
    endpoint_ready,
)
from kbootstrap.checks.check import Check
from kbootstrap.components.cluster.core_addons import DNS_WORKLOADS
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.runner import wait_for_check
from kbootstrap.errors import (
    ArtifactError,
    CommandFailed,
    InvalidInput,
)
from kbootstrap.events import Note, Sink, reported_phase
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.units import STAMPS
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.skew import APISERVER
from kbootstrap.model.sections.addons import enabled_addons
from kbootstrap.operations.nodes.deletion import delete_nodes
from kbootstrap.operations.restore.steps import FINISHED, UNDONE
from kbootstrap.operations.runner.proposal import Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import apply_late_plan
from kbootstrap.planning.initial_facts import InitialFacts, gather_initial_facts
from kbootstrap.planning.local_files import host_phases
from kbootstrap.planning.planner import build_plan
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.versions import VERSIONS
from kbootstrap.records.access.store import sync_records
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

START_SECONDS = kube_apiserver.START_SECONDS + 30.0
ELECTION_SECONDS = 20
"""Timeout for the controllers to elect leaders; they try to acquire the lease every 2 s."""
ELECTED = ("kube-controller-manager", "kube-scheduler")
"""The components that use leader election. Their leases have the same names."""

STATIC_POD_SECONDS = 180
"""Timeout for a static pod, which may crash and back off until etcd or the API is there."""
_AGENTS = (
    "{range .items[?(@.spec.template.spec.hostNetwork)]}"
    '--namespace={.metadata.namespace} daemonset/{.metadata.name}{"\\n"}{end}'
)

HAS_APISERVER = Succeeds(f"[ -e {STAMPS / kube_apiserver.UNIT} ]")


def start_stages(
    run: Run, gathered: Mapping[str, InitialFacts], without: Collection[str], end: str = FINISHED
) -> list[Stage]:
    """Return the stages that start everything, delete the Nodes in `without`, and run `end` on all hosts."""
    cluster, hosts, emit = run.cluster, run.connections, run.emit
    if not layout_of(cluster).converges:
        title = "wait for the control plane, and restart the system workloads that cache API objects"
        return [action(run, "start", title, lambda: _finish_foreign(run, without, end), reported=False)]
    installed = {name: host for name, host in hosts.items() if gathered[name].facts[HAS_APISERVER]}
    is_bare = not any(host.name in installed for host in cluster.control_planes)
    linked = {
        initial.facts[VERSIONS][APISERVER].linked
        for initial in gathered.values()
        if APISERVER in initial.facts[VERSIONS]
    }
    # An API server of the version that is being left must not write to the restored data.
    installs_first = is_bare or not (cluster.kept_versions or linked <= {cluster.kubernetes})

    def elect() -> None:
        serving = hosts if installs_first else installed
        delete_leader_leases(cluster, serving, emit, leading=installs_first)
        with suppress(CommandFailed):  # at once, so that the lost hosts' pods are replaced while the rest starts
            delete_nodes(cluster, serving, without, emit)

    def finish() -> None:
        with suppress(CommandFailed):  # if the API is too busy, its controllers deal with them
            delete_nodes(cluster, hosts, without, emit)
        restart_system_workloads(cluster, hosts, emit, dns=not is_bare, undone=end == UNDONE)
        _record(hosts, end)

    leaders = action(run, "leaders", "start the API servers and elect new leaders", elect, reported=False)
    title = "apply the inventory as `up` does, which starts all services"
    start = action(run, "start", title, lambda: apply_playbook(run, "up"), reported=False)
    last = action(run, "finish", "restart the system workloads that cache API objects", finish, reported=False)
    return [start, leaders, last] if installs_first else [leaders, start, last]


def _record(hosts: Mapping[str, Connection], end: str) -> None:
    on_all(hosts, lambda _name, host: host.run(end).require("cannot record the end of the restore"))


def _finish_foreign(run: Run, without: Collection[str], end: str) -> None:
    """Finish on another tool's cluster, whose static pods and kubelets the last phase has started."""
    cluster, hosts, kubectl = run.cluster, run.connections, layout_of(run.cluster).kubectl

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
    dns = first.run(f"{kubectl} --namespace=kube-system get --ignore-not-found deployment coredns").require().text
    restart_system_workloads(cluster, hosts, run.emit, dns=bool(dns))
    _record(hosts, end)


def _restart_agents(cluster: Cluster, host: Connection, emit: Sink, *, undone: bool) -> None:
    """Restart kube-proxy, which has backed off from the API, and would forward to the former DNS pods for a minute.

    If a restore was `undone`, all DaemonSets in the hosts' network restart: they wait for a revision that is gone.
    """
    scope = "--all-namespaces" if undone else "--namespace=kube-system --selector=k8s-app=kube-proxy"
    kubectl, seconds = layout_of(cluster).kubectl, cluster.settings.timeouts.scaled(STATIC_POD_SECONDS)
    with reported_phase(emit, "agents", host.name):
        listed = host.run(f"{kubectl} get daemonsets {scope} --output=jsonpath={quote(_AGENTS)}").require()
        for agent in listed.text.splitlines():
            host.run(f"{kubectl} rollout restart {agent}").require(f"{agent} cannot be restarted")
        for agent in listed.text.splitlines():
            if not host.run(f"{kubectl} rollout status {agent} --timeout={seconds}s", timeout=2 * seconds).ok:
                emit(Note(f"some pods have not restarted yet: kubectl rollout status {agent}", level="warning"))


def apply_playbook(run: Run, name: str) -> Plan:
    """Run a playbook. The control plane is stopped, so it goes on without charts or manifests that are unavailable."""
    cluster, connections = run.cluster, run.connections
    gathered, playbook = gather_initial_facts(cluster, connections), builtin_playbook(name)
    try:
        plan_ctx = build_plan(cluster, connections, gathered, playbook, Path(), run.emit)
    except (ArtifactError, CommandFailed, InvalidInput) as error:
        reduced = host_phases(playbook, cluster).model_copy(update={"name": f"{name}-hosts"})
        plan_ctx = build_plan(cluster, connections, gathered, reduced, Path(), run.emit)
        problems = error.problems if isinstance(error, InvalidInput) else ()
        cause = "; ".join(problem.message for problem in problems) or error.message
        text = f"add-ons, charts and manifests stay as etcd has them until the next `kbootstrap up`: {cause}"
        run.emit(Note(text, level="warning"))
    return apply_late_plan(run, cluster, plan_ctx)


def delete_leader_leases(
    cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, *, leading: bool = False
) -> None:
    """Start the API servers and delete the controllers' stale leases, so that a new leader is elected immediately.

    Otherwise each controller would wait 12 s for the old leader's lease. A host whose API server is missing or does
    not start is left to `up`. With `leading`, the controllers are already running: wait until they hold the leases.
    Without it, the API has just started: this is the first chance to revoke kubeconfigs that the restore revived.
    """
    hosts = {host.name: connections[host.name] for host in cluster.control_planes if host.name in connections}
    first = next(iter(hosts.values()))
    leases = " ".join(f"lease/{name}" for name in ELECTED)
    delete = kubectl(f"--namespace=kube-system delete --ignore-not-found {leases}")
    with reported_phase(emit, "leaders", first.name):
        on_all(hosts, lambda _name, host: host.run(f"systemctl start {kube_apiserver.UNIT}", timeout=START_SECONDS))
        first.run(f"for try in 1 2 3 4 5; do {delete} && exit; sleep 1; done")
        if not leading:
            sync_records(cluster, connections, emit, restored=True)
        else:
            has_leases = f"{kubectl(f'--namespace=kube-system get {leases}')} >/dev/null 2>&1"
            first.run(f"for try in $(seq {ELECTION_SECONDS}); do {has_leases} && exit; sleep 1; done")


def restart_system_workloads(
    cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, *, dns: bool = True, undone: bool = False
) -> None:
    """Restart CoreDNS and the add-ons that serve aggregated APIs. Raises CheckFailed if they do not become ready.

    CoreDNS caches API objects. The add-ons' status is as old as etcd's data, so only a new rollout shows when their
    APIs are available. If a restore was `undone`, all add-ons restart: their watches wait for a revision that is gone.
    """
    first = cluster.first_control_plane
    context = CheckContext(cluster, first, tuple(host for host in cluster.hosts if host.name not in cluster.away))

    def restart(phase: str, check: Check, workloads: Sequence[tuple[str, str]]) -> None:
        with reported_phase(emit, phase, first.name):
            for namespace, workload in workloads:
                command = f"{layout_of(cluster).kubectl} --namespace={quote(namespace)} rollout restart {workload}"
                connections[first.name].run(command).require(f"{workload} cannot be restarted")
            wait_for_check(check, first.name, connections, cluster.settings.timeouts.scale)

    if dns:
        restart("dns", dns_ready(context), [("kube-system", DNS_WORKLOADS)])
    addons = [addon for _name, addon, *_ in enabled_addons(cluster.settings.addons) if addon.apis or undone]
    if addons:
        workloads = [(addon.namespace, workload) for addon in addons for workload in addon.ready]
        restart("apis", addons_ready(context, only_apis=not undone), workloads)
