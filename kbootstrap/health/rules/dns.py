"""Diagnose the cluster DNS. Its queries also reveal faults of the network between the nodes."""

from collections.abc import Iterator, Sequence

from kbootstrap.components.cluster.core_addons import DNS_WORKLOADS
from kbootstrap.components.node import kube_proxy
from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.network.dns import NOERROR, DnsResponse, api_service_name
from kbootstrap.grouping import named
from kbootstrap.health.advice import CORRECT_MTU, MAX_EVIDENCE, REVERT_OBJECTS, SHOW_DNS_ENDPOINTS, guess
from kbootstrap.health.rules.in_effect import suspect_filters
from kbootstrap.health.status.in_effect import has_stable_flannel
from kbootstrap.health.status.new_service import stale_pods
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.addons import CILIUM
from kbootstrap.model.sections.settings import Settings

_IPV6_ADVICE = guess(
    "a firewall; allow ICMPv6, forwarding and the pod network's ports in the IPv6 firewalls of these nodes; "
    + Advice("{} checks their IPv6 addresses", "preflight")
)
_LOGS = "kubectl -n kube-system logs -l k8s-app=kube-dns"


def unready_dns(status: Status, _: Settings) -> Iterator[Problem]:
    replicas, runtime = status.api.dns if status.api else None, status.runtime
    if runtime is not None and runtime.missing_objects:
        what = f"objects of CoreDNS or RBAC were deleted: {', '.join(runtime.missing_objects)}"
        yield Problem.of("kube-system", "core-objects-missing", what, Advice("{} recreates them", "up"))
    elif replicas is not None and not replicas.wanted:
        yield Problem.of("CoreDNS", "dns-not-ready", "it is scaled to 0", Advice("{} scales it up", "up"))
    elif replicas is not None and replicas.ready < replicas.wanted:
        what = f"{replicas.ready} of {replicas.wanted} pods are ready"
        what += f"; {runtime.dns_error[:MAX_EVIDENCE]}" if runtime and runtime.dns_error else ""
        yield Problem.of(
            "CoreDNS",
            "dns-not-ready",
            what,
            REVERT_OBJECTS + "kubectl -n kube-system describe pods -l k8s-app=kube-dns",
        )


def failed_queries(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report failed DNS queries. They reveal network faults between nodes that no single host can detect."""
    if status.api and status.api.dns and status.dns_responses and not any(status.dns_responses.values()):
        yield Problem.of(
            "CoreDNS",
            "dns-no-endpoints",
            "its pods are ready, but no query was sent: its Service has no endpoints, or the API did not list them",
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
                yield Problem.of(host, "dns-pods-unreachable", what, _path_advice(status, settings, host, nodes))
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
            if settings.has_kube_proxy:
                agent = status.restart_advice(host, kube_proxy.UNIT)
            advice = guess(f"its rules for Services are wrong{suspect_filters(status, [host])}; " + agent)
            yield Problem.of(host, "dns-service-unreachable", what, _known_cause(status, [host]) or advice)
    if any(
        response.rcode not in (None, NOERROR) for responses in status.dns_responses.values() for response in responses
    ):
        what = f"cannot resolve {api_service_name(settings.network.domain)}"
        advice = Advice("{} restores its configuration; its pods reload it within 2 min", "up")
        if not (status.in_effect and status.in_effect.changed_objects):
            advice = guess("its configuration is wrong; " + advice + f"; otherwise: {_LOGS}")
        yield Problem.of("CoreDNS", "dns-not-resolving", what, advice)
    elif status.runtime:
        yield from stale_pods(status.runtime.newest_service)


def outside_names(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report DNS pods that resolve the cluster's names, but get no response from servers that respond to the hosts."""
    failing: dict[str, None] = {}
    for host, runtime in status.host_runtimes.items():
        working = {response.address for response in runtime.dns if response.rcode == NOERROR}
        failed = [response for response in runtime.outside if response.has_failed and response.address in working]
        is_local = bool(status.api and status.api.local_dns) or not any(response.node for response in failed)
        failing |= {response.node or host: None for response in failed if response.node or is_local}
    if not (failing and status.in_effect):
        return
    what = f"its pods on {named(sorted(failing))} cannot resolve outside names, although the hosts can"
    former = {server for node in failing for server in status.in_effect.former_servers.get(node, ())}
    if former and not settings.dns.upstream_servers:
        what += f": they still forward to {named(sorted(former))}, which the hosts no longer use"
        advice = f"`kubectl -n kube-system rollout restart {DNS_WORKLOADS}`"
    elif status.in_effect.changed_objects:
        advice = "first repair kube-system [core-objects-changed]"
    else:
        cause = f"a NetworkPolicy or a firewall drops their egress{suspect_filters(status, failing)}"
        advice = guess(f"{cause}, or their nodes have other name servers; {_LOGS}", ["changed objects"])
    yield Problem.of("CoreDNS", "dns-not-forwarding", what, advice)


def lost_pod_traffic(status: Status, _: Settings) -> Iterator[Problem]:
    """Report nodes that reach the DNS pods themselves, and whose pods do not."""
    for host, runtime in status.host_runtimes.items():
        if runtime.faults or any(map(_is_lost, runtime.dns)):
            continue  # reported with more detail
        reached = {response.address for response in runtime.dns}
        lost = (response for response in runtime.forwarded if response.rcode is None and response.address in reached)
        if nodes := sorted({response.node for response in lost if response.node}):
            what = f"its pods cannot reach the CoreDNS pods on {named(nodes)}, although the host can"
            cause = f"a NetworkPolicy, or a firewall that drops forwarded packets{suspect_filters(status, [host])}"
            advice = _known_cause(status, [host, *nodes]) or guess(cause, ["the network between the hosts"])
            yield Problem.of(host, "pod-traffic-lost", what, advice)


def lost_large_packets(status: Status, _: Settings) -> Iterator[Problem]:
    """Report nodes whose small packets reach the DNS pods, and whose large ones do not."""
    for host, runtime in status.host_runtimes.items():
        reached = {response.address for response in runtime.dns if response.rcode is not None}
        lost = (response for response in runtime.full_size if response.rcode is None and response.address in reached)
        if nodes := sorted({response.node for response in lost if response.node}):
            what = f"its large packets to the pods on {named(nodes)} are lost, though small ones pass: transfers hang"
            yield Problem.of(host, "network-mtu", what, CORRECT_MTU)


def _is_lost(response: DnsResponse) -> bool:
    """Whether a query failed. A host may lack a route to IPv6 Services: `preflight` only warns of that."""
    is_optional = response.unroutable and response.node is None and ":" in response.address
    return response.rcode is None and not is_optional


def _known_cause(status: Status, hosts: Sequence[str]) -> str:
    """Return the advice to repair a host whose routes or pod network are known to be wrong; empty if there is none."""
    if (effect := status.in_effect) is None:
        return ""
    known = {"route-overridden": effect.detours, "pod-network-overridden": effect.other_networks}
    return next((f"first repair {host} [{code}]" for code in known for host in hosts if host in known[code]), "")


def _path_advice(status: Status, settings: Settings, host: str, nodes: Sequence[str]) -> str:
    """Return the advice for a host whose queries to the pods on `nodes` are lost."""
    ends = [host, *nodes]
    is_checked = status.in_effect and has_stable_flannel(settings)
    cause = f"packets are dropped{suspect_filters(status, ends)}; " + _remedy(settings, remote=nodes != [host])
    return _known_cause(status, ends) or guess(cause, ["flannel's routes", "policy routing"] if is_checked else ())


def _remedy(settings: Settings, *, remote: bool) -> str:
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
