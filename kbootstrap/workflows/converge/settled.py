"""Settings that cannot be changed in place on a running cluster. Such changes are refused up front."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.control_plane import kube_apiserver, kube_controller_manager
from kbootstrap.components.endpoint.keepalived import ENDPOINT_VIP
from kbootstrap.components.node import flannel
from kbootstrap.components.node.own_network import HAS_OTHER, IN_FLANNEL, IN_OTHER
from kbootstrap.components.service import unit_path
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.flags import UnitFlags
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.settings import Network
from kbootstrap.workflows.converge.outsiders import NODES
from kbootstrap.workflows.converge.pod_ranges import range_problems
from kbootstrap.workflows.converge.services import APISERVER, RANGE, SERVICES, left_behind, ranges_of

FLANNEL = UnitFlags(unit_path(flannel.UNIT))

_NEW_CLUSTER_HINT = "to change it, create a new cluster and move the applications there"
_CNI = "install your own, then add `former_cni: flannel` under `network`: `up` moves the pods node by node"
_FLANNEL = f"restore `cni: none`; {_NEW_CLUSTER_HINT}"
_SERVICES = "add `former_services: [{was}]` under `network`: Services keep their addresses there"
_DOMAIN = "add `former_domains: [{was}]` under `network`: its names and tokens work until you remove it"
_VIP = (
    "add `former_vips: [{was}]` under `cluster.endpoint`: the API is also served there until you remove it;"
    " meanwhile, replace kubeconfigs that use it (`kbootstrap kubeconfig`)"
)


@dataclass(frozen=True, slots=True)
class Settled:
    """An inventory key: its value at installation (`was`), its value `now`, and what to do `instead`."""

    key: str
    was: str
    now: str
    instead: str


def settled_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that show the immutable settings with which a host was installed."""
    network = (IN_OTHER,) if cluster.settings.network.cni == "flannel" else (FLANNEL, IN_FLANNEL, HAS_OTHER)
    control_plane = (APISERVER, kube_controller_manager.FLAGS, NODES, SERVICES) if host.is_control_plane else ()
    return (ENDPOINT_VIP, *control_plane, *(network if host.is_node else ()))


def require_settled(cluster: Cluster, seen: Mapping[str, Facts]) -> None:
    """Raise PreflightFailed with every immutable key whose value differs in the running cluster."""
    found = dict.fromkeys(
        item for facts in seen.values() for item in _immutable_settings(cluster, facts) if item.was != item.now
    )
    problems = [
        *range_problems(cluster, seen),
        *(
            Problem(
                f"{item.key}: {item.now} in the inventory, {item.was} in the cluster",
                hint=item.instead.format(was=item.was),
            )
            for item in found
        ),
        *dict.fromkeys(item for facts in seen.values() for item in left_behind(cluster, facts)),
    ]
    if problems:
        raise PreflightFailed("a running cluster cannot change these values directly; nothing was done", problems)


def _immutable_settings(cluster: Cluster, facts: Facts) -> Iterator[Settled]:
    settings = cluster.settings
    port = facts.get(APISERVER, {}).get("secure-port")
    if port:
        wanted = settings.kube_apiserver.extra_args.get("secure-port", str(settings.endpoint.port))
        yield Settled("cluster.endpoint.port", port[0], wanted, f"kubeconfigs contain it; {_NEW_CLUSTER_HINT}")
    yield from _pod_network(settings.network, facts)
    yield from _replaced(cluster, facts)


def _pod_network(network: Network, facts: Facts) -> Iterator[Settled]:
    """Yield CNI conflicts. Pods can only move from flannel to an installed CNI, and cannot move back."""
    in_flannel, has_other = facts.get(IN_FLANNEL, False), facts.get(HAS_OTHER, False)
    if facts.get(FLANNEL, {}) and in_flannel and not (network.has_flannel and has_other):
        yield Settled("network.cni", "flannel", network.cni, _CNI)
    if facts.get(IN_OTHER, False):
        yield Settled("network.cni", "none", network.cni, _FLANNEL)


def _replaced(cluster: Cluster, facts: Facts) -> Iterator[Settled]:
    """Yield the settings whose old value can coexist with the new one."""
    own = kube_apiserver.ISSUER in cluster.settings.kube_apiserver.extra_args
    signing = facts.get(APISERVER, {}).get(kube_apiserver.ISSUER)
    if signing and not own and signing[0] not in kube_apiserver.issuers(cluster):
        was = signing[0].removeprefix(kube_apiserver.ISSUER_OF)
        yield Settled("network.domain", was, cluster.settings.network.domain, _DOMAIN)
    for was in ranges_of(facts):
        if was not in map(str, cluster.settings.network.former_services):
            extra_args = cluster.settings.kube_apiserver.extra_args
            yield Settled(
                "network.services", was, extra_args.get(RANGE, str(cluster.settings.network.services)), _SERVICES
            )
    vip = facts[ENDPOINT_VIP]
    if vip is not None and vip not in cluster.vips:
        yield Settled("cluster.endpoint.vip", str(vip), str(cluster.settings.endpoint.vip or "none"), _VIP)
