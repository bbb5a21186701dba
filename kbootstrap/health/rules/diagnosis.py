"""Derive a cluster's problems from its status, each with a next step."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import timedelta
from operator import itemgetter

from kbootstrap.agent.endpoint.health import RECOVERING
from kbootstrap.agent.storage.names import LOCAL
from kbootstrap.checks.catalogue import node_journal
from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.endpoint import keepalived, nginx
from kbootstrap.components.etcd import backup
from kbootstrap.components.etcd.unknown_hosts import removal_hint, role_change_hint
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.facts.installed.changes import MAX_WAITING_SECONDS
from kbootstrap.facts.installed.renewal import LONGEST_INTERVAL
from kbootstrap.facts.kubernetes.nodes import UNINITIALIZED
from kbootstrap.facts.kubernetes.releases import DEPLOYED
from kbootstrap.grouping import grouped, named
from kbootstrap.health.rules.apiserver import diagnose_issuers, diagnose_kms
from kbootstrap.health.rules.causes import causes_first, is_expiry
from kbootstrap.health.rules.etcd import diagnose_etcd, failed_defrags, lost_hosts_advice
from kbootstrap.health.rules.fencing import diagnose_fencing
from kbootstrap.health.rules.foreign import unready_daemon_sets, with_working_advice
from kbootstrap.health.rules.hangs import hung_units
from kbootstrap.health.rules.hosts import (
    broken_hosts,
    drifted_files,
    failed_queries,
    failed_renewal_timers,
    stopped_units,
    unhealthy_units,
)
from kbootstrap.health.rules.operations import with_operations
from kbootstrap.health.rules.volumes import diagnose_volume_backups
from kbootstrap.health.status.advice import RESTORE_FILES
from kbootstrap.health.status.certificates import renewal_advice
from kbootstrap.health.status.status import UNKNOWN, Status, describe_response
from kbootstrap.model.sections.addons import PART_OF, is_service
from kbootstrap.model.sections.settings import Settings
from kbootstrap.model.versions import Version
from kbootstrap.pki.certificate import is_premature
from kbootstrap.planning.mixed_versions import require_version_in_use
from kbootstrap.planning.versions import kubelet_versions
from kbootstrap.records.admission import way_on
from kbootstrap.records.history import CUT_SHORT
from kbootstrap.records.request import Kind

_Source = Callable[[Status, Settings], Iterable[Problem]]

_REVERT = Advice("{} reverts changes to its objects; otherwise: ", "up")


def diagnose(status: Status, settings: Settings) -> list[Problem]:
    """All problems, most important first. Empty for a healthy cluster."""
    outdated = [problem for problem in status.inventory_problems if problem.fatal]
    problems = [
        *failures(status, settings),
        *diagnose_fencing(status, settings),
        *_collect(_MAINTENANCE, status, settings),
    ]
    problems = causes_first(status, problems)
    return with_operations(status, [*outdated, *(_older_version(status) if problems else ()), *problems])


def _older_version(status: Status) -> Iterator[Problem]:
    """Report an inventory from before the last upgrade. Alone it harms nothing, but repairs are refused with it."""
    installed = {version for runtime in status.host_runtimes.values() for version in runtime.versions}
    if installed and (wanted := Version.parse(status.version)) < min(installed) and not status.unfinished:
        kubelets = kubelet_versions(status.api.nodes if status.api else ())
        try:
            require_version_in_use(wanted, {*installed, *kubelets.values()})
        except PreflightFailed as refusal:
            what = f"has Kubernetes {wanted}, and the cluster {max(installed)}"
            yield Problem.of("inventory", refusal.code, what, refusal.hint)


def failures(status: Status, settings: Settings) -> list[Problem]:
    """Return the problems that break something now. Failed test requests are included only if no cause is known."""
    causes = _collect((*_DEGRADING, _other_vips, broken_hosts, _dns), status, settings)
    others = _collect((_api_services, _addons, _charts, unready_daemon_sets), status, settings)
    return [*(causes or _collect((_endpoint6, failed_queries), status, settings)), *others, *_in_maintenance(status)]


def degraded(status: Status, settings: Settings) -> list[Problem]:
    """The problems that currently impair the cluster's service or reduce its redundancy."""
    return [*_collect(_DEGRADING, status, settings), *_in_maintenance(status)]


def failed_requests(status: Status, settings: Settings) -> list[Problem]:
    """The failures of the API and of DNS, except on hosts that are unreachable or have a fault of their own."""
    faulty = {one.host for one in status.stopped} | {name for name, one in status.host_runtimes.items() if one.faults}
    replicas = status.api.dns if status.api else None
    dns = failed_queries if replicas is None or replicas.ready else _dns
    sources = (_endpoint,) if replicas is not None and not replicas.wanted else (_endpoint, dns)
    return [problem for problem in _collect(sources, status, settings) if problem.where not in faulty]


def etcd_problems(status: Status, settings: Settings) -> list[Problem]:
    """The problems of etcd, with those of the hosts whose members do not respond."""
    down = {host for host, member in status.members.items() if member is None}
    of_hosts = (*_collect((_unreachable, stopped_units), status, settings), *_in_maintenance(status))
    causes = [problem for problem in of_hosts if problem.where in down]
    expired = [problem for problem in _collect((_certificates,), status, settings) if is_expiry(status, problem)]
    own = _collect((diagnose_etcd, failed_defrags), status, settings)
    return causes_first(status, [*(problem for problem in expired if problem.where in status.members), *own, *causes])


def _collect(sources: Iterable[_Source], status: Status, settings: Settings) -> list[Problem]:
    """Return the sources' problems, except those of hosts in maintenance, where anything may be stopped."""
    problems = (problem for source in sources for problem in source(status, settings))
    return [with_working_advice(problem, status) for problem in problems if problem.where not in status.maintenance]


def _in_maintenance(status: Status) -> Iterator[Problem]:
    for host, entry in status.maintenance.items():
        what = f"is in maintenance since {entry.since}, drained by {entry.who}"
        advice = entry.advice
        if host in status.unreachable:
            if_lost = Advice("; if it is lost permanently: {}", ("node", "replace", host))
            advice = "once it is reachable, " + advice + if_lost
        yield Problem.of(host, "host-drained", what, advice)


def _mixed_versions(status: Status, _: Settings) -> Iterator[Problem]:
    """Report a control plane with several versions, and nodes that a finished upgrade has skipped."""
    if status.lock:
        return
    is_upgrading = any(operation.kind == Kind.UPGRADE for operation in status.unfinished)
    installed = sorted(
        (version, host) for host, runtime in status.host_runtimes.items() for version in runtime.versions
    )
    if len(hosts := grouped(installed, itemgetter(0))) > 1:
        what = "; ".join(f"{version} on {named(host for _, host in same)}" for version, same in hosts.items())
        finish = Advice("{} brings all to one version", f"upgrade --to {max(hosts)}")
        advice = way_on(status.unfinished) if is_upgrading else finish
        yield Problem.of("control plane", "versions-mixed", f"has several Kubernetes versions: {what}", advice)
    if status.api is None or is_upgrading:
        return
    versions = kubelet_versions(node for node in status.api.nodes if node.name in status.hosts)
    newest = max(versions.values(), default=None)
    for host, version in versions.items():
        if version != newest:
            when = "once it is reachable, " if host in status.unreachable else ""
            advice = when + Advice("{} lets it catch up", f"upgrade --to {max([*hosts, *versions.values()])}")
            yield Problem.of(host, "node-outdated", f"runs Kubernetes {version}, other nodes {newest}", advice)


def _unreachable(status: Status, _: Settings) -> Iterator[Problem]:
    yield from status.mismatches.values()
    if_lost = lost_hosts_advice(status)
    for host, unread in status.unreachable.items():
        if host not in status.mismatches:
            advice = f"{unread.hint}; if it is lost permanently: " + if_lost
            yield Problem.of(host, "host-unreachable", f"cannot be read: {unread.reason}", advice)


def _endpoint(status: Status, _: Settings) -> Iterator[Problem]:
    endpoint = status.endpoint
    if not endpoint.responded and not endpoint.failed:
        return
    if not endpoint.responded:
        yield Problem.of(
            endpoint.address,
            "endpoint-down",
            "no host gets a response from the API endpoint",
            f"see the problems above: etcd first, then the apiservers, then {nginx.UNIT} and {keepalived.UNIT}",
        )
        return
    for host, why in endpoint.failed.items():
        advice = RESTORE_FILES if status.has_damaged_files(host) else "check its network, and its proxy if any"
        if status.is_hung(host, nginx.UNIT):
            advice = status.restart_advice(host, nginx.UNIT)
        yield Problem.of(host, "endpoint-unreachable", f"cannot reach the API endpoint: {why}", advice)


def _endpoint6(status: Status, settings: Settings) -> Iterator[Problem]:
    for host, runtime in status.host_runtimes.items():
        if runtime.endpoint6 and not runtime.endpoint6.ok:
            yield Problem.of(
                host,
                "endpoint-ipv6-unreachable",
                f"cannot reach the API at its IPv6 VIP: {describe_response(runtime.endpoint6)}",
                Advice(
                    f"allow ICMPv6 and TCP port {settings.endpoint.port} over IPv6 on {', '.join(status.vip_holders)};"
                    " {} checks the hosts' IPv6 addresses",
                    "preflight",
                ),
            )


def _vip(status: Status, _: Settings) -> Iterator[Problem]:
    if status.vip:
        yield from _holder_problems(status, status.vip, status.vip_holders)


def _other_vips(status: Status, _: Settings) -> Iterator[Problem]:
    for vip, holders in status.other_vips.items():
        yield from _holder_problems(status, vip, holders)


def _holder_problems(status: Status, vip: str, holders: Sequence[str]) -> Iterator[Problem]:
    if not holders and not status.unreachable:
        journal = f"on the keepalived hosts: journalctl -u {keepalived.UNIT} -n 50"
        advice = (
            journal if vip == status.vip else Advice(f"if it is new in the inventory, {{}}; otherwise, {journal}", "up")
        )
        yield Problem.of(vip, "vip-unheld", "no host holds the VIP", advice)
    if len(holders) > 1:
        what = f"more than one host holds the VIP: {', '.join(holders)}"
        yield Problem.of(vip, "vip-split", what, _split_advice(status, holders))


def _split_advice(status: Status, holders: Sequence[str]) -> str:
    """Return the advice for a VIP on several hosts. A keepalived that hangs or was killed cannot remove it."""
    for host in holders:
        runtime = status.host_runtimes.get(host)
        if runtime and (runtime.vrrp is None or status.is_hung(host, keepalived.UNIT)):
            return f"keepalived does not respond on {host}; there: systemctl restart {keepalived.UNIT}"
    return (
        "VRRP (IP protocol 112) is blocked between them: check firewalls, and that no other cluster in this"
        " network has the same keepalived: {router_id: …}. If it was added by hand: `ip address delete`"
    )


def _forwarding(status: Status, _: Settings) -> Iterator[Problem]:
    for entry in status.forwarding:
        if entry.server is None and not any(service.host == entry.host for service in status.stopped):
            yield Problem.of(
                entry.host,
                "ipvs-empty",
                f"IPVS forwards nothing for {entry.address}",
                Advice("{} restores its table", "up"),
            )


def _nodes(status: Status, settings: Settings) -> Iterator[Problem]:
    if status.api is None:
        if any(status.endpoint.responded):
            yield Problem.of(
                "nodes",
                "nodes-unlisted",
                "the API did not list the nodes",
                "on a control-plane host: kubectl get nodes",
            )
        return
    for name in status.missing_nodes:
        yield Problem.of(name, "node-missing", "is not a node of the cluster", Advice("{} joins it", "up"))
    for node in status.api.nodes:
        if node.ready != "True" and node.name not in status.unreachable:
            what = f"the node is not Ready: {node.message}" if node.message else "the node is not Ready"
            advice = f"on the host: {node_journal(settings)} -n 50"
            yield Problem.of(
                node.name,
                "node-not-ready",
                what,
                _removal_advice(status, node.name) if node.name in status.foreign_nodes else advice,
            )


def _ready_nodes(status: Status, _: Settings) -> Iterator[Problem]:
    """Report Ready nodes that accept no pods, or are not nodes in the inventory."""
    for node in status.api.nodes if status.api else ():
        if node.ready != "True":
            continue
        if node.name in status.foreign_nodes:
            yield Problem.of(
                node.name,
                "node-unknown",
                "is a node in the cluster, but not in the inventory",
                _removal_advice(status, node.name),
            )
        elif any(taint.key == UNINITIALIZED for taint in node.taints):
            advice = "install the cloud controller, or see its log: it must know the node by its name and `address`"
            yield Problem.of(node.name, "node-uninitialized", "no cloud controller has initialized the node", advice)
        elif node.pressures:
            advice = f"relieve the pressure, and it clears within 5 minutes; see kubectl describe node {node.name}"
            yield Problem.of(node.name, "node-pressure", f"the node reports {', '.join(node.pressures)}", advice)


def _removal_advice(status: Status, node: str) -> str:
    return role_change_hint(node) if node in status.hosts else removal_hint(node)


def _out_of_rotation(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report ready API servers that get no connections although no run is in progress."""
    ready = {
        part.host for part in status.daemons if part.unit == kube_apiserver.UNIT and part.health and part.health.ok
    }
    advice = {
        "out": Advice("{} puts it back into rotation", "up"),
        "unready": f"open TCP port {settings.endpoint.port} between these hosts",
    }
    for server in status.unused_apiservers if status.lock is None else ():
        if server.state in advice and server.reason != RECOVERING and server.server in ready:
            what = f"its apiserver is ready but gets no connections from {', '.join(server.hosts)}: {server.reason}"
            yield Problem.of(server.server, "apiserver-unused", what, advice[server.state])


def _cordons(status: Status, _: Settings) -> Iterator[Problem]:
    """Report nodes that a kbootstrap run left cordoned."""
    for node in status.api.nodes if status.api and status.lock is None else ():
        if node.cordoned_by:
            yield Problem.of(
                node.name,
                "node-cordoned",
                f"the node accepts no new pods: the run {node.cordoned_by} left it cordoned",
                Advice("{} uncordons it", "up"),
            )


def _api_services(status: Status, _: Settings) -> Iterator[Problem]:
    for service in status.api.unavailable_services if status.api else ():
        yield Problem.of(
            f"APIService {service.name}",
            "api-service-unavailable",
            f"is not available, and no namespace can be deleted: {service.message}",
            f"check the pods of the Service {service.service}; if nothing serves it any more:"
            f" kubectl delete apiservice {service.name}",
        )


def _dns(status: Status, _: Settings) -> Iterator[Problem]:
    replicas, runtime = status.api.dns if status.api else None, status.runtime
    if runtime is not None and runtime.missing_objects:
        what = f"objects of CoreDNS or RBAC were deleted: {', '.join(runtime.missing_objects)}"
        yield Problem.of("kube-system", "core-objects-missing", what, Advice("{} recreates them", "up"))
    elif replicas is not None and not replicas.wanted:
        yield Problem.of("CoreDNS", "dns-not-ready", "it is scaled to 0", Advice("{} scales it up", "up"))
    elif replicas is not None and replicas.ready < replicas.wanted:
        what = f"{replicas.ready} of {replicas.wanted} pods are ready"
        yield Problem.of(
            "CoreDNS", "dns-not-ready", what, _REVERT + "kubectl -n kube-system describe pods -l k8s-app=kube-dns"
        )


def _second_kube_proxy(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report kubeadm's kube-proxy beside kbootstrap's. It returns with a backup from before the adoption."""
    if not status.layout.tool and settings.has_kube_proxy and status.api and status.api.has_kube_proxy_pods:
        what = "kubeadm's kube-proxy runs beside kbootstrap's, and is never upgraded"
        yield Problem.of("DaemonSet kube-proxy", "kube-proxy-duplicate", what, Advice("{} deletes it", "up"))


def _addons(status: Status, _: Settings) -> Iterator[Problem]:
    for name, pods in status.addons.items() if status.api else ():
        if is_service(name):
            continue  # reported with the stopped services
        if pods is None:
            yield Problem.of(name, "addon-missing", "the add-on is not in the cluster", Advice("{} installs it", "up"))
        elif not pods.wanted:
            yield Problem.of(name, "addon-not-ready", "the add-on is scaled to 0", Advice("{} scales it up", "up"))
        elif pods.ready < pods.wanted:
            what = f"{pods.ready} of {pods.wanted} pods are ready"
            yield Problem.of(
                name,
                "addon-not-ready",
                what,
                _REVERT + f"kubectl describe pods --all-namespaces --selector={PART_OF}={name}",
            )


def _charts(status: Status, _: Settings) -> Iterator[Problem]:
    for name, state in status.charts.items() if status.api else ():
        if not state:
            yield Problem.of(name, "chart-missing", "the chart is not installed", Advice("{} installs it", "up"))
        elif state == UNKNOWN:
            hint = "kubectl get secrets --all-namespaces --selector=owner=helm"
            yield Problem.of(name, "chart-unknown", "the API did not list Helm's releases", hint, warning=True)
        elif state != DEPLOYED:
            yield Problem.of(
                name,
                "chart-failed",
                f"its last upgrade is {state}",
                Advice("{} retries it and reports any error", "up"),
            )


def _certificates(status: Status, _: Settings) -> Iterator[Problem]:
    for host, first in status.due_certificates.items():
        left = first.days_left(status.seen_at)
        what = "has expired" if left < 0 else f"expires in {left} days"
        if is_premature(first.not_before, status.seen_at):
            what = f"is not yet valid (not before {first.not_before:%Y-%m-%d %H:%M} UTC): a clock is or was wrong"
        advice = status.layout.renewal_advice(first.path) or renewal_advice(first.path)
        yield Problem.of(host, "certificate-expiring", f"the certificate {first.path} {what}", advice)
    if (last := status.renewal) is None:
        return
    run, log = f"{last.at:%Y-%m-%d %H:%M} UTC, {last.who}", "on that machine: journalctl -u 'kbootstrap-certs-*'"
    if status.seen_at - last.at > LONGEST_INTERVAL:
        advice = Advice(f"{log}; {{}} reinstalls it, and {{}} ends it", "certs schedule daily", "certs schedule off")
        yield Problem.of("certificates", "renewal-stopped", f"scheduled renewal has stopped (last: {run})", advice)
    elif last.error:
        advice = Advice(f"fix the cause, then run {{}}; {log}", "certs renew --scheduled")
        yield Problem.of(
            "certificates", "renewal-failed", f"the last scheduled renewal ({run}) failed: {last.error}", advice
        )


def diagnose_backups(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report backups that have failed, are damaged or are overdue."""
    if status.backups is None:
        return
    for host, last in status.backups.runs.items():
        if not last.ok:
            yield Problem.of(
                host,
                "backup-failed",
                f"its last backup ({last.at}) failed: {last.error}",
                Advice(
                    f"{{}}; on the host: journalctl -u {backup.SERVICE} -t etcd-backup", f"backup run --limit {host}"
                ),
            )
    for stored, location in status.backups.unreplaced_damage:
        what = f"its copy of {stored.id} is damaged: {stored.damaged[location]}"
        yield Problem.of(
            location, "backup-damaged", what, Advice("{} creates a newer one", f"backup run --limit {stored.host}")
        )
    point = status.backups.recovery_point
    if status.backups.overdue and point is not None:
        old = timedelta(seconds=round((status.seen_at - point.created).total_seconds()))
        yield Problem.of(
            "backups",
            "backup-overdue",
            f"overdue: the last valid one is {old} old, and one is due every {status.backups.interval}",
            Advice(f"{{}}; on the etcd hosts: systemctl list-timers {backup.TIMER}", "backup run"),
        )
    scheduled = settings.backup.schedule is not None
    if scheduled and point is None and not status.unreachable and not status.backups.runs:
        yield Problem.of(
            "backups", "backup-missing", "there is none yet", Advice("{}, or wait for the schedule", "backup run")
        )


def _continuous_backups(status: Status, _: Settings) -> Iterator[Problem]:
    """Report hosts whose recorded changes lag, or have long had no snapshot to be replayed on."""
    for host, recorder in status.backups.recorders.items() if status.backups else ():
        journal = f"on the host: journalctl -u {backup.RECORDER}"
        for location in [LOCAL] if LOCAL in recorder.lagging else recorder.lagging:
            if location == LOCAL:
                where, presumed = "recorded", "the recorder is stopped or cannot keep up"
            else:
                where, presumed = f"saved to {location}", "the target hangs, or the upload is too slow"
            cause = recorder.errors.get(location, presumed)
            lag = timedelta(seconds=recorder.lag[location])
            yield Problem.of(
                host, "recorder-lagging", f"etcd's changes were last {where} {lag} ago: {cause}", f"fix that; {journal}"
            )
        if recorder.waiting is not None and recorder.waiting > MAX_WAITING_SECONDS:
            yield Problem.of(
                host,
                "recorder-no-snapshot",
                f"its recorded changes have lacked a snapshot for {timedelta(seconds=recorder.waiting)}",
                Advice(f"{{}}; {journal}", f"backup run --limit {host}"),
            )


def _interrupted_drill(status: Status, _: Settings) -> Iterator[Problem]:
    """Report a drill that has not ended. It is not an unfinished operation, because the hosts revert its fault."""
    if (run := status.last_run) and run.drill and run.outcome == CUT_SHORT and status.lock is None:
        what = f"the last run (`{run.command}` by {run.who}, {run.at}) was interrupted"
        yield Problem.of("runs", "drill-interrupted", what, "the next drill cleans up after it")


_DEGRADING = (
    _unreachable,
    hung_units,
    diagnose_kms,
    diagnose_etcd,
    stopped_units,
    unhealthy_units,
    _vip,
    _forwarding,
    _endpoint,
    _nodes,
)
"""Sources of problems that impair the cluster's service or reduce its redundancy, causes before symptoms."""

_MAINTENANCE = (
    drifted_files,
    _ready_nodes,
    _out_of_rotation,
    _cordons,
    _second_kube_proxy,
    failed_renewal_timers,
    _certificates,
    diagnose_issuers,
    diagnose_backups,
    diagnose_volume_backups,
    _continuous_backups,
    failed_defrags,
    _mixed_versions,
    _interrupted_drill,
)
"""Sources of problems that need attention even though the cluster works."""
