"""Derive a cluster's problems from its status, each with a next step."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import timedelta

from kbootstrap.checks.catalogue import node_journal
from kbootstrap.components.control_plane import backup, kube_apiserver
from kbootstrap.components.endpoint import keepalived, nginx
from kbootstrap.errors import Problem
from kbootstrap.facts.installed.backups import LOCAL
from kbootstrap.facts.installed.changes import MAX_WAITING_SECONDS
from kbootstrap.facts.installed.renewal import LONGEST_INTERVAL
from kbootstrap.facts.kubernetes.releases import DEPLOYED
from kbootstrap.facts.network.proxies import RECOVERING
from kbootstrap.layouts.catalogue import LAYOUTS
from kbootstrap.model.sections.addons import PART_OF, is_service
from kbootstrap.model.sections.settings import Settings
from kbootstrap.workflows.certificates.check import renewal_advice
from kbootstrap.workflows.converge.member_hints import removal_hint, role_change_hint
from kbootstrap.workflows.converge.versions import kubelet_versions
from kbootstrap.workflows.history import CUT_SHORT
from kbootstrap.workflows.status.advice import RESTORE_FILES
from kbootstrap.workflows.status.etcd_diagnosis import diagnose_etcd, failed_defrags
from kbootstrap.workflows.status.foreign_diagnosis import unready_daemon_sets, with_working_advice
from kbootstrap.workflows.status.host_diagnosis import (
    broken_hosts,
    drifted_files,
    failed_queries,
    stopped_units,
    unhealthy_units,
)
from kbootstrap.workflows.status.issuer_diagnosis import diagnose_issuers
from kbootstrap.workflows.status.status import Status, describe_response
from kbootstrap.workflows.status.volume_diagnosis import diagnose_volume_backups

_Source = Callable[[Status, Settings], Iterable[Problem]]

_REVERT = "`kbootstrap up` reverts changes to its objects; otherwise: "


def diagnose(status: Status, settings: Settings) -> list[Problem]:
    """All problems, most important first. Empty for a healthy cluster."""
    return [*failures(status, settings), *_collect(_MAINTENANCE, status, settings)]


def failures(status: Status, settings: Settings) -> list[Problem]:
    """Return the problems that break something now. Failed test requests are included only if no cause is known."""
    causes = _collect((*_DEGRADING, _other_vips, broken_hosts, _dns), status, settings)
    others = _collect((_api_services, _addons, _charts, unready_daemon_sets), status, settings)
    return [*(causes or _collect((_endpoint6, failed_queries), status, settings)), *others, *_in_maintenance(status)]


def degraded(status: Status, settings: Settings) -> list[Problem]:
    """The problems that currently impair the cluster's service or reduce its redundancy."""
    return [*_collect(_DEGRADING, status, settings), *_in_maintenance(status)]


def etcd_problems(status: Status, settings: Settings) -> list[Problem]:
    """The problems of etcd, with those of the hosts whose members do not respond."""
    down = {host for host, member in status.members.items() if member is None}
    of_hosts = (*_collect((_unreachable, stopped_units), status, settings), *_in_maintenance(status))
    causes = [problem for problem in of_hosts if problem.where in down]
    return [*_collect((diagnose_etcd, failed_defrags), status, settings), *causes]


def _collect(sources: Iterable[_Source], status: Status, settings: Settings) -> list[Problem]:
    """Return the sources' problems, except those of hosts in maintenance, where anything may be stopped."""
    found = (problem for source in sources for problem in source(status, settings))
    return [with_working_advice(one, settings) for one in found if one.where not in status.maintenance]


def _in_maintenance(status: Status) -> Iterator[Problem]:
    for host, entry in status.maintenance.items():
        what = f"is in maintenance since {entry.since}, drained by {entry.who}"
        when = "once it is reachable, " if host in status.unreachable else ""
        yield Problem.of(host, "host-drained", what, f"{when}{entry.advice}")


def _lagging_nodes(status: Status, _: Settings) -> Iterator[Problem]:
    """Report nodes that an upgrade has skipped. A running or failed upgrade is reported as such."""
    run = status.last_run
    if status.api is None or status.lock or (run and run.outcome != "ok" and run.command.startswith("upgrade")):
        return
    versions = kubelet_versions(node for node in status.api.nodes if node.name in status.hosts)
    newest = max(versions.values(), default=None)
    for host, version in versions.items():
        if version != newest:
            when = "once it is reachable, " if host in status.unreachable else ""
            advice = f"{when}`kbootstrap upgrade --to {newest}` lets it catch up"
            yield Problem.of(host, "node-outdated", f"runs Kubernetes {version}, other nodes {newest}", advice)


def _unreachable(status: Status, _: Settings) -> Iterator[Problem]:
    for host, unread in status.unreachable.items():
        dead = f"; if it is lost permanently: `kbootstrap node replace {host}`, or `node remove {host} --gone`"
        yield Problem.of(host, "host-unreachable", f"cannot be read: {unread.reason}", unread.hint + dead)


def _endpoint(status: Status, _: Settings) -> Iterator[Problem]:
    endpoint = status.endpoint
    if not endpoint.responded and not endpoint.failed:
        return
    if not endpoint.responded:
        yield Problem.of(
            endpoint.address,
            "endpoint-down",
            "no host gets a response from the API endpoint",
            f"see the problems below: etcd first, then the apiservers, then {nginx.UNIT} and {keepalived.UNIT}",
        )
        return
    for host, why in endpoint.failed.items():
        advice = RESTORE_FILES if status.has_damaged_files(host) else "check its network, and its proxy if any"
        yield Problem.of(host, "endpoint-unreachable", f"cannot reach the API endpoint: {why}", advice)


def _endpoint6(status: Status, settings: Settings) -> Iterator[Problem]:
    for host, found in status.host_runtimes.items():
        if found.endpoint6 and not found.endpoint6.ok:
            yield Problem.of(
                host,
                "endpoint-ipv6-unreachable",
                f"cannot reach the API at its IPv6 VIP: {describe_response(found.endpoint6)}",
                f"allow ICMPv6 and TCP port {settings.endpoint.port} over IPv6 on {', '.join(status.vip_holders)};"
                " `kbootstrap preflight` checks the hosts' IPv6 addresses",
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
            journal if vip == status.vip else f"if it is new in the inventory, `kbootstrap up`; otherwise, {journal}"
        )
        yield Problem.of(vip, "vip-unheld", "no host holds the VIP", advice)
    if len(holders) > 1:
        yield Problem.of(
            vip,
            "vip-split",
            f"more than one host holds the VIP: {', '.join(holders)}",
            "VRRP (IP protocol 112) is blocked between them: check firewalls, and that no other cluster in this"
            " network has the same keepalived: {router_id: …}. If it was added by hand: `ip address delete`",
        )


def _forwarding(status: Status, _: Settings) -> Iterator[Problem]:
    for entry in status.forwarding:
        if entry.server is None and not any(service.host == entry.host for service in status.stopped):
            yield Problem.of(
                entry.host,
                "ipvs-empty",
                f"IPVS forwards nothing for {entry.address}",
                "`kbootstrap up` restores its table",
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
        yield Problem.of(name, "node-missing", "is not a node of the cluster", "`kbootstrap up` joins it")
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
    """Report Ready nodes that are under resource pressure or are not nodes in the inventory."""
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
        "out": "`kbootstrap up` puts it back into rotation",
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
                "`kbootstrap up` uncordons it",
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
        yield Problem.of("kube-system", "core-objects-missing", what, "`kbootstrap up` recreates them")
    elif replicas is not None and not replicas.wanted:
        yield Problem.of("CoreDNS", "dns-not-ready", "it is scaled to 0", "`kbootstrap up` scales it up")
    elif replicas is not None and replicas.ready < replicas.wanted:
        what = f"{replicas.ready} of {replicas.wanted} pods are ready"
        yield Problem.of(
            "CoreDNS", "dns-not-ready", what, f"{_REVERT}kubectl -n kube-system describe pods -l k8s-app=kube-dns"
        )


def _addons(status: Status, _: Settings) -> Iterator[Problem]:
    for name, pods in status.addons.items() if status.api else ():
        if is_service(name):
            continue  # reported with the stopped services
        if pods is None:
            yield Problem.of(name, "addon-missing", "the add-on is not in the cluster", "`kbootstrap up` installs it")
        elif not pods.wanted:
            yield Problem.of(name, "addon-not-ready", "the add-on is scaled to 0", "`kbootstrap up` scales it up")
        elif pods.ready < pods.wanted:
            what = f"{pods.ready} of {pods.wanted} pods are ready"
            yield Problem.of(
                name,
                "addon-not-ready",
                what,
                f"{_REVERT}kubectl describe pods --all-namespaces --selector={PART_OF}={name}",
            )


def _charts(status: Status, _: Settings) -> Iterator[Problem]:
    for name, state in status.charts.items() if status.api else ():
        if not state:
            yield Problem.of(name, "chart-missing", "the chart is not installed", "`kbootstrap up` installs it")
        elif state != DEPLOYED:
            yield Problem.of(
                name, "chart-failed", f"its last upgrade is {state}", "`kbootstrap up` retries it and reports any error"
            )


def _certificates(status: Status, settings: Settings) -> Iterator[Problem]:
    for host, first in status.due_certificates.items():
        left = first.days_left(status.seen_at)
        what = "has expired" if left < 0 else f"expires in {left} days"
        advice = LAYOUTS[settings.managed_by].renewal_advice(first.path) or renewal_advice(first.path)
        yield Problem.of(host, "certificate-expiring", f"the certificate {first.path} {what}", advice)
    if (last := status.renewal) is None:
        return
    run, log = f"{last.at:%Y-%m-%d %H:%M} UTC, {last.who}", "on that machine: journalctl -u 'kbootstrap-certs-*'"
    if status.seen_at - last.at > LONGEST_INTERVAL:
        advice = f"{log}; `kbootstrap certs schedule` with `--every day` reinstalls it, and with `--off` ends it"
        yield Problem.of("certificates", "renewal-stopped", f"scheduled renewal has stopped (last: {run})", advice)
    elif last.error:
        advice = f"fix the cause, then run `kbootstrap certs renew --scheduled`; {log}"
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
                f"`kbootstrap backup run --limit {host}`; on the host: journalctl -u {backup.SERVICE} -t etcd-backup",
            )
    for stored, location in status.backups.unreplaced_damage:
        what = f"its copy of {stored.id} is damaged: {stored.damaged[location]}"
        yield Problem.of(
            location, "backup-damaged", what, f"`kbootstrap backup run --limit {stored.host}` creates a newer one"
        )
    point = status.backups.recovery_point
    if status.backups.overdue and point is not None:
        old = timedelta(seconds=round((status.seen_at - point.created).total_seconds()))
        yield Problem.of(
            "backups",
            "backup-overdue",
            f"overdue: the last valid one is {old} old, and one is due every {status.backups.interval}",
            f"`kbootstrap backup run`; on the etcd hosts: systemctl list-timers {backup.TIMER}",
        )
    scheduled = settings.backup.schedule is not None
    if scheduled and point is None and not status.unreachable and not status.backups.runs:
        yield Problem.of(
            "backups", "backup-missing", "there is none yet", "`kbootstrap backup run`, or wait for the schedule"
        )


def _continuous_backups(status: Status, _: Settings) -> Iterator[Problem]:
    """Report hosts whose recorded changes lag, or have long had no snapshot to be replayed on."""
    for host, recorder in status.backups.recorders.items() if status.backups else ():
        journal = f"on the host: journalctl -u {backup.RECORDER}"
        for location in [LOCAL] if LOCAL in recorder.lagging else recorder.lagging:
            where = "recorded" if location == LOCAL else f"saved to {location}"
            cause = recorder.errors.get(location, "the recorder is stopped or cannot keep up")
            lag = timedelta(seconds=recorder.lag[location])
            yield Problem.of(
                host, "recorder-lagging", f"etcd's changes were last {where} {lag} ago: {cause}", f"fix that; {journal}"
            )
        if recorder.waiting is not None and recorder.waiting > MAX_WAITING_SECONDS:
            yield Problem.of(
                host,
                "recorder-no-snapshot",
                f"its recorded changes have lacked a snapshot for {timedelta(seconds=recorder.waiting)}",
                f"`kbootstrap backup run --limit {host}`; {journal}",
            )


def warnings(status: Status, settings: Settings) -> list[Problem]:
    """The problems that `up` reports without failing, since it cannot repair them."""
    return _collect((diagnose_issuers, _rotation), status, settings)


def _rotation(status: Status, _: Settings) -> Iterator[Problem]:
    if status.runtime and status.lock is None and (record := status.runtime.rotation).in_progress:
        yield Problem.of(
            "keys",
            "operation-unfinished",
            f"the rotation of {record.started:%Y-%m-%d %H:%M} UTC has not finished: the old keys are still accepted",
            f"`kbootstrap rotate {record.name}` finishes it",
        )


def _runs(status: Status, _: Settings) -> Iterator[Problem]:
    run = status.last_run
    if run is None or status.lock is not None or run.outcome == "ok":
        return
    how = "was interrupted" if run.outcome == CUT_SHORT else f"ended as {run.outcome}: {run.error}".removesuffix(": ")
    is_drill = bool(run.drill)  # the host itself, or the next drill, cleans up after a drill
    if is_drill and run.outcome != CUT_SHORT:  # it was reverted, and any remaining problem is reported separately
        return
    yield Problem.of(
        "runs",
        "operation-unfinished",
        f"the last run (`{run.command}` by {run.who}, {run.at}) {how}",
        "the next drill cleans up after it" if is_drill else _resume_advice(run.command, status),
    )


def _resume_advice(command: str, status: Status) -> str:
    """The advice for completing an unfinished run."""
    if command == "reboot" and not status.pending_reboots:
        return "its hosts have rebooted: `kbootstrap up` cleans up after it, and reboots none"
    if command == "reboot":
        return f"`kbootstrap reboot` resumes with {', '.join(status.pending_reboots)}, and reboots no others"
    upgrade = re.fullmatch(r"upgrade \S+ -> (\S+)", command)
    return f"`kbootstrap {f'upgrade --to {upgrade[1]}' if upgrade else command}` resumes it"


_DEGRADING = (_unreachable, _endpoint, _vip, _forwarding, diagnose_etcd, stopped_units, unhealthy_units, _nodes)
"""Sources of problems that impair the cluster's service or reduce its redundancy."""

_MAINTENANCE = (
    _lagging_nodes,
    drifted_files,
    _ready_nodes,
    _out_of_rotation,
    _cordons,
    _certificates,
    warnings,
    diagnose_backups,
    diagnose_volume_backups,
    _continuous_backups,
    failed_defrags,
    _runs,
)
"""Sources of problems that need attention even though the cluster works."""
