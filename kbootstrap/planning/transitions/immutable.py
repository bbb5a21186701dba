"""Settings that cannot be changed in place on a running cluster. Such changes are refused up front."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kbootstrap.components.control_plane import kube_controller_manager
from kbootstrap.components.endpoint.keepalived import ENDPOINT_VIP
from kbootstrap.components.etcd.unknown_hosts import NODES
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.authentication import ISSUER_PREFIX
from kbootstrap.model.sections.service_accounts import ISSUER_FLAG
from kbootstrap.model.values.families import comma_list
from kbootstrap.planning.transitions.issuers import issuer_conflicts
from kbootstrap.planning.transitions.pod_network import (
    FAMILIES_HINT,
    NEW_CLUSTER_HINT,
    cni_facts,
    other_cni,
    pod_cidr_problems,
)
from kbootstrap.planning.transitions.services import (
    APISERVER_FLAGS,
    CIDR_FLAG,
    SERVICES,
    service_cidrs,
    stranded_services,
)

_SERVICES_HINT = "add `former_services: [{was}]` under `network`: Services keep their addresses there"
_DOMAIN_HINT = "add `former_domains: [{was}]` under `network`: its names and tokens work until you remove it"
_PORT_HINT = "set `apiserver_port: {was}` under `cluster.endpoint`: only the load balancer's `port` can change"
_VIP_HINT = (
    "add `former_vips: [{was}]` under `cluster.endpoint`: the API is also served there until you remove it;"
    " meanwhile, replace kubeconfigs that use it (`kbootstrap kubeconfig`)"
)


def immutable_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that show the immutable settings with which a host was installed."""
    control_plane = (APISERVER_FLAGS, kube_controller_manager.FLAGS, NODES, SERVICES) if host.is_control_plane else ()
    return (ENDPOINT_VIP, *control_plane, *(cni_facts(cluster) if host.is_node else ()))


def require_immutable_unchanged(cluster: Cluster, facts: Mapping[str, Facts]) -> None:
    """Raise PreflightFailed, listing each immutable setting on which the inventory and the running cluster differ."""
    conflicts = dict.fromkeys(item for facts in facts.values() for item in _conflicts(cluster, facts))
    stranded = dict.fromkeys(item for facts in facts.values() for item in stranded_services(cluster, facts))
    problems = [*pod_cidr_problems(cluster, facts), *conflicts, *stranded]
    if problems:
        raise PreflightFailed("a running cluster cannot change these settings directly", problems)


def _conflicts(cluster: Cluster, facts: Facts) -> Iterator[Problem]:
    """Yield a Problem for each immutable setting on a host that is neither the inventory's nor in a `former_*` key."""
    network, endpoint = cluster.settings.network, cluster.settings.endpoint
    flags, extra_args = facts.get(APISERVER_FLAGS, {}), cluster.settings.kube_apiserver.extra_args
    if port := flags.get("secure-port"):
        wanted = extra_args.get("secure-port", str(cluster.apiserver_port))
        if endpoint.address:
            yield from _compare("cluster.endpoint.apiserver_port", port[0], wanted, _PORT_HINT)
        else:
            yield from _compare("cluster.endpoint.port", port[0], wanted, f"kubeconfigs contain it; {NEW_CLUSTER_HINT}")
    for running, hint in other_cni(cluster, facts):
        yield Problem(f"network.cni: {network.cni} in the inventory, {running} in the cluster", hint=hint)
    issuer = next((url for url in flags.get(ISSUER_FLAG, ()) if url.startswith(ISSUER_PREFIX)), None)
    if issuer and issuer not in cluster.token_issuers:
        yield from _compare("network.domain", issuer.removeprefix(ISSUER_PREFIX), network.domain, _DOMAIN_HINT)
    yield from issuer_conflicts(cluster, flags)
    wanted = extra_args.get(CIDR_FLAG, comma_list(network.service_cidrs))
    for cidr in service_cidrs(facts):
        if cidr not in map(str, network.former_services):
            hint = FAMILIES_HINT if ":" in cidr + wanted else _SERVICES_HINT
            yield from _compare("network.services", cidr, wanted, hint)
    vip = facts[ENDPOINT_VIP]
    if vip is not None and vip not in cluster.vips:
        yield from _compare("cluster.endpoint.vip", str(vip), str(endpoint.vip or "none"), _VIP_HINT)


def _compare(key: str, old: str, new: str, hint: str) -> Iterator[Problem]:
    if old != new:
        yield Problem(f"{key}: {new} in the inventory, {old} in the cluster", hint=hint.format(was=old))
