"""Diagnose the daemons, files and data path of hosts, and advise how to repair them."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from operator import attrgetter

from kbootstrap.components import disks
from kbootstrap.components.cluster.renewal import SERVICE
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.endpoint import edge, fitness, keepalived, nginx
from kbootstrap.components.node import kube_proxy
from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.network.dns import NOERROR, DnsResponse, api_service_name
from kbootstrap.facts.system.python import NO_PYTHON, REINSTALL
from kbootstrap.facts.system.restarts import WINDOW_MINUTES
from kbootstrap.grouping import grouped, named
from kbootstrap.health.rules.etcd import replacement_advice
from kbootstrap.health.rules.foreign import unit_advice
from kbootstrap.health.status.advice import RESTORE_FILES, SHOW_DNS_ENDPOINTS
from kbootstrap.health.status.new_service import stale_pods
from kbootstrap.health.status.status import Status, describe_response
from kbootstrap.model.sections.addons import CILIUM
from kbootstrap.model.sections.settings import Settings

_DAMAGED_DATA = re.compile(
    r'^(panic|fatal error):|"level":"panic"|corrupt|inconsisten|crc mismatch|\bwal(pb)?\b|\bsnap(shot)?\b|database'
    r"|has already been bootstrapped|permanently removed|has no data any more",
    re.IGNORECASE,
)
"""Matches the errors with which etcd exits when its data directory is damaged."""
_OTHER_CAUSE = re.compile(r"no space left|permission denied|read-only file system|verify flags|flag provided")


def stopped_units(status: Status, _: Settings) -> Iterator[Problem]:
    """Report units that are not running or keep crashing."""
    crashing = dict(_crashing(status))
    yield from crashing.values()
    stopped = (service for service in status.stopped if (service.host, service.unit) not in crashing)
    for (host, state), services in grouped(stopped, attrgetter("host", "state")).items():
        names = ", ".join(service.unit.removesuffix(".service") for service in services)
        unit = services[0].unit
        own = Advice(f"{{}} installs and starts missing services; on the host: journalctl -u {unit} -n 50", "up")
        advice = unit_advice(status, host, unit, own)
        if status.is_removed_member(host):
            advice = "its member was removed from etcd: " + replacement_advice(status, host)  # `up` refuses its data
        yield Problem.of(host, "unit-stopped", f"{state}: {names}", advice)


def _crashing(status: Status) -> Iterator[tuple[tuple[str, str], Problem]]:
    for host, runtime in status.host_runtimes.items():
        for unit, restarts in runtime.restarts.items():
            if not status.is_crashing(host, unit):
                continue
            what = (
                f"{unit.removesuffix('.service')} keeps crashing ({len(restarts.ages)} times in {WINDOW_MINUTES} min)"
            )
            is_removed = unit == etcd.UNIT and host in status.non_members
            cause = "its member was removed from etcd" if is_removed else restarts.error
            what += f": {cause}" if cause else ""
            yield (
                (host, unit),
                Problem.of(host, "unit-crashing", what, _crash_advice(status, host, unit, restarts.error)),
            )


def _crash_advice(status: Status, host: str, unit: str, error: str) -> str:
    if disks.NOT_MOUNTED in error:
        return (
            "mount the disk on the host, and it starts by itself; if it is lost: `kbootstrap manual host-setup disks`"
        )
    if status.has_damaged_files(host):
        return RESTORE_FILES
    is_damaged = _DAMAGED_DATA.search(error) and not _OTHER_CAUSE.search(error)
    if unit == etcd.UNIT and (is_damaged or host in status.non_members):
        return replacement_advice(status, host)
    if unit == kube_apiserver.UNIT and _etcd_is_down_for(status, host):
        return "it needs etcd: repair that first"
    return Advice(f"{{}}, after correcting the inventory if a setting is the cause; see journalctl -u {unit}", "up")


def _etcd_is_down_for(status: Status, host: str) -> bool:
    """Whether etcd is down for a host's API server, which uses the local member if there is one."""
    members = [status.members[host]] if host in status.members else status.members.values()
    return not any(member and member.leader and not member.active_alarms for member in members)


def unhealthy_units(status: Status, _: Settings) -> Iterator[Problem]:
    """Report running units whose health endpoint fails."""
    responses = [(part.host, part.unit, part.health) for part in status.daemons if part.active == "active"]
    responses += [
        (host, *entry) for host, runtime in status.host_runtimes.items() for entry in runtime.unhealthy.items()
    ]
    crashing = dict(_crashing(status))
    for host, unit, health in responses:
        if health is None or health.ok or (host, unit) in crashing:
            continue
        needs_etcd = unit == kube_apiserver.UNIT and _etcd_is_down_for(status, host)
        own = status.restart_advice(host, unit)
        restart = unit_advice(status, host, unit, own)
        advice = "it needs etcd: repair that first" if needs_etcd else restart
        if unit == kube_apiserver.UNIT and host in status.host_runtimes and status.host_runtimes[host].kms:
            advice = "it needs its KMS plugin: repair that first"
        yield Problem.of(host, "unit-unhealthy", f"{unit} is not healthy: {describe_response(health)}", advice)


def broken_hosts(status: Status, _: Settings) -> Iterator[Problem]:
    """Report faults that break a host now or at the next restart, even though its units are running."""
    stopped = grouped(status.stopped, attrgetter("host"))
    for host, runtime in status.host_runtimes.items():
        yield from (replace(fault, where=host) for fault in runtime.faults)
        is_bare = any(service.state == "not installed" for service in stopped.get(host, ()))
        if runtime.bad_credentials and not is_bare:
            what = f"missing or unreadable: {named(runtime.bad_credentials)}"
            yield Problem.of(host, "credentials-missing", what, Advice("{} restores them", "up"))
        if runtime.lacks_python:
            what = f"{NO_PYTHON}: without the agent, failed apiservers and hung daemons are noticed late or never"
            advice = Advice(f"{{}} installs a missing package; if it is installed, {REINSTALL}", "up")
            yield Problem.of(host, "python-unusable", what, advice)
        if runtime.vrrp and "FAULT" in runtime.vrrp.states.values():
            yield _vrrp_fault(status, host, runtime.vrrp.failing_scripts)
        if runtime.disabled:
            names = ", ".join(unit.removesuffix(".service") for unit in runtime.disabled)
            yield Problem.of(
                host, "unit-disabled", f"would not start at boot: {names}", Advice("{} enables them", "up")
            )


def _vrrp_fault(status: Status, host: str, failing_scripts: Sequence[str]) -> Problem:
    what = "keepalived is in FAULT and cannot take over the VIP"
    if not failing_scripts:
        return Problem.of(host, "vrrp-fault", what, status.restart_advice(host, keepalived.UNIT))
    if hung := [unit for unit in (nginx.UNIT, edge.UNIT) if status.is_hung(host, unit)]:
        advice = status.restart_advice(host, hung[0])
    elif fitness.PROXY_CHECKS.intersection(failing_scripts):
        advice = f"its nginx does not respond: on the host, restart {nginx.UNIT}, or {edge.UNIT} if it has that"
    else:
        advice = "it recovers automatically once its proxy reaches a ready apiserver and the host reaches its peers"
    return Problem.of(host, "vrrp-fault", f"{what}: its check {', '.join(failing_scripts)} fails", advice)


def drifted_files(status: Status, _: Settings) -> Iterator[Problem]:
    """Report managed files that have drifted. A daemon reads them at its next restart."""
    for host, runtime in status.host_runtimes.items() if status.lock is None else ():
        paths = [f"{path} ({how})" for path, how in runtime.drifted.items() if path not in runtime.bad_credentials]
        if paths:
            what = f"files changed since the last `up`: {named(paths)}"
            yield Problem.of(
                host,
                "files-drifted",
                what,
                Advice("{} restores them; {} shows the differences first", "up", "plan"),
            )


def failed_queries(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report failed DNS queries. They reveal network faults between nodes that no single host can detect."""
    if status.api and status.api.dns and status.dns_responses and not any(status.dns_responses.values()):
        yield Problem.of(
            "CoreDNS",
            "dns-no-endpoints",
            "its pods are ready, but the API listed no endpoint of its Service, so no query was sent",
            Advice("{} reverts changes to the Service; otherwise: ", "up") + SHOW_DNS_ENDPOINTS,
        )
    for host, responses in status.dns_responses.items():
        lost = [response for response in responses if _is_lost(response)]
        nodes = sorted({response.node for response in lost if response.node is not None})
        if nodes:
            sender = "its pods" if all(response.source == "pod" for response in lost) else "it"
            what = f"{sender} cannot reach the CoreDNS pods on {named(nodes)}"
            if all(":" in response.address for response in lost):
                yield Problem.of(host, "dns-pods-unreachable", f"{what} over IPv6", _IPV6_ADVICE)
            else:
                yield Problem.of(host, "dns-pods-unreachable", what, _path_advice(settings, remote=nodes != [host]))
        elif any(response.unroutable for response in lost):
            what = f"it has no route to the Service CIDR {settings.network.services}"
            yield Problem.of(
                host,
                "service-route-missing",
                what,
                "restore the host's default route, or reboot if its network configuration has it",
            )
        elif lost:
            what = f"the DNS Service at {lost[0].address} does not respond here, though its pods do"
            agent = f"kubectl -n kube-system delete pod -l k8s-app=cilium --field-selector=spec.nodeName={host}"
            if settings.network.cni != CILIUM:
                agent = "your network plugin forwards Services: read the log of its agent on this node, and restart it"
            yield Problem.of(
                host,
                "dns-service-unreachable",
                what,
                status.restart_advice(host, kube_proxy.UNIT) if settings.has_kube_proxy else agent,
            )
    if any(
        response.rcode not in (None, NOERROR) for responses in status.dns_responses.values() for response in responses
    ):
        what = f"cannot resolve {api_service_name(settings.network.domain)}"
        yield Problem.of(
            "CoreDNS",
            "dns-not-resolving",
            what,
            Advice("{} restores its configuration; its pods reload it within 2 min", "up"),
        )
    else:
        yield from stale_pods(response for host in status.host_runtimes.values() for response in host.newest_service)


def _is_lost(response: DnsResponse) -> bool:
    """Whether a query failed. A host may lack a route to IPv6 Services: `preflight` only warns of that."""
    is_optional = response.unroutable and response.node is None and ":" in response.address
    return response.rcode is None and not is_optional


_IPV6_ADVICE = Advice(
    "allow ICMPv6, forwarding and the pod network's ports in the IPv6 firewalls of these nodes; {}"
    " checks their IPv6 addresses",
    "preflight",
)


def _path_advice(settings: Settings, *, remote: bool) -> str:
    if remote and settings.network.cni == "none":
        return "look at the pod network's agents on these nodes, and for a firewall or a NetworkPolicy between them"
    if not remote or not settings.is_tunnelled:
        return "look for a firewall or a NetworkPolicy that drops traffic between pods"
    if settings.network.cni != "flannel":
        return Advice(
            "open Cilium's UDP port between all nodes ({} tests it), or look for a NetworkPolicy", "preflight"
        )
    if settings.flannel.backend == "wireguard":
        port = settings.flannel.wireguard_port
        return Advice(f"open UDP port {port} between all nodes ({{}} tests it); `wg show` lists the peers", "preflight")
    return Advice(
        f"open UDP port {settings.flannel.port} between all nodes ({{}} tests it); VMware NSX drops VXLAN"
        " on port 8472, so choose another there: flannel: {port: 8473}",
        "preflight",
    )


def failed_renewal_timers(status: Status, _: Settings) -> Iterator[Problem]:
    """Report each host that cannot renew its certificates, whether or not one is due yet."""
    advice = Advice(f"{{}} registers its certificates again; on the host: journalctl -u {SERVICE} -n 50", "up")
    for host, error in status.renewal_timers.items():
        if error:
            yield Problem.of(host, "renewal-failed", f"it cannot renew its certificates: {error}", advice)
