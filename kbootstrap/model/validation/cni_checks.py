"""Consistency checks for the choice of pod network, and for a migration between two."""

from collections.abc import Iterator

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import CILIUM, NETWORK_POLICIES, has_kube_router, settings_of
from kbootstrap.model.sections.network import BUILTIN_CNIS
from kbootstrap.model.validation.schema_errors import did_you_mean

_SETTINGS = ("addons", CILIUM)
_OWN_VALUES = {"kubeProxyReplacement": "replace_kube_proxy", "routingMode": "native_routing", "tunnelPort": "port"}
"""The settings that stand for values of the chart."""
_IPV6_MTU = 1280


def check_cni(cluster: Cluster) -> Iterator[Problem]:
    """Check that a pod network of the user's own names a chart or manifests of the inventory."""
    settings = cluster.settings
    name, known = settings.network.cni, (*BUILTIN_CNIS, *settings.charts, *settings.manifests)
    if name not in known:
        message = f"{name!r} is not flannel, cilium or none, and no entry of `charts` or `manifests` has this name"
        meant = did_you_mean(name, known)
        hint = (
            f"did you mean {meant!r}?" if meant else f"add the plugin as charts.{name}: see `kbootstrap manual network`"
        )
        yield Problem.at(("network", "cni"), message, hint)


def check_former_cni(cluster: Cluster) -> Iterator[Problem]:
    """Check that the former pod network differs from the current one."""
    network = cluster.settings.network
    if network.cni == network.former_cni:
        yield Problem.at(("network", "former_cni"), f"{network.cni} is already network.cni", "remove it")


def check_builtin_needs(cluster: Cluster) -> Iterator[Problem]:
    """Check that the built-in pod networks keep kube-proxy and the nodes' pod CIDRs."""
    network = cluster.settings.network
    if not network.has_flannel and network.cni != CILIUM:
        return
    name = "flannel" if network.has_flannel else "the built-in Cilium"
    hint = "remove this key: it is for a network plugin of your own (`kbootstrap manual network`)"
    if not network.allocate_node_cidrs:
        yield Problem.at(("network", "allocate_node_cidrs"), f"{name} needs a pod CIDR for each node", hint)
    if cluster.settings.kube_proxy.mode == "none":
        hint = hint if network.has_flannel else f"use addons.{CILIUM}.replace_kube_proxy instead"
        yield Problem.at(("kube_proxy", "mode"), f"with {name}, nothing would forward Services", hint)


def check_unallocated_cidrs(cluster: Cluster) -> Iterator[Problem]:
    """Check the settings that depend on the pod CIDR, if only the network plugin assigns the pods' addresses."""
    settings, network = cluster.settings, cluster.settings.network
    if network.former_pods and not network.allocate_node_cidrs:
        message = "nodes without a pod CIDR cannot be migrated to another one"
        yield Problem.at(("network", "former_pods"), message, "remove it, and migrate with your network plugin")
    if network.pod_cidrs:
        return
    where, hint = ("network", "allocate_node_cidrs"), "write your network plugin's address pool as network.pods"
    if settings.tenants:
        yield Problem.at(where, "the isolation of tenants needs the pod CIDR", hint)
    if any(merged.host.firewall == "manage" for merged in cluster.all_settings):
        yield Problem.at(where, "a managed firewall needs the pod CIDR", hint)
    if settings.proxy.http or settings.proxy.https:
        yield Problem.at(where, "without the pod CIDR, requests to pods go through the proxy", hint, warning=True)


def check_flannel(cluster: Cluster) -> Iterator[Problem]:
    """Check that flannel's backend and MTU suit the pod CIDRs."""
    network, flannel = cluster.settings.network, cluster.settings.flannel
    if not network.has_flannel:
        return
    if flannel.backend == "wireguard" and network.former_pods:
        message = "the pod CIDR cannot be migrated with WireGuard, which routes only one CIDR"
        yield Problem.at(("network", "former_pods"), message, "migrate with `flannel: {backend: vxlan}`")
    if flannel.backend == "wireguard" and flannel.port in flannel.wireguard_ports:
        yield Problem.at(("flannel", "port"), "this key is VXLAN's port", "remove it; WireGuard has `wireguard_port`")
    if network.is_dual_stack and flannel.mtu and flannel.mtu < (least := _IPV6_MTU + flannel.overhead(ipv6=True)):
        message = f"IPv6 needs an MTU of {_IPV6_MTU} in pods, and so of {least} between nodes with {flannel.backend}"
        yield Problem.at(("flannel", "mtu"), message, "raise it, or use only IPv4")


def check_cilium(cluster: Cluster) -> Iterator[Problem]:
    """Check that Cilium's settings come with Cilium, and that nothing else in the inventory conflicts with it."""
    settings, network = cluster.settings, cluster.settings.network
    if network.cni != CILIUM:
        if settings_of(settings.addons, CILIUM):
            yield Problem.at(_SETTINGS, f"network.cni is {network.cni}", "set `network: {cni: cilium}`, or remove this")
        return
    values = getattr(settings_of(settings.addons, CILIUM), "values", {})
    for key in _OWN_VALUES.keys() & values.keys():
        message = "firewalls, checks and daemons on the hosts depend on this value"
        yield Problem.at((*_SETTINGS, "values", key), message, f"use addons.{CILIUM}.{_OWN_VALUES[key]}")
    if network.former_pods:
        yield Problem.at(
            ("network", "former_pods"), "the pod CIDR cannot be migrated with Cilium", "it can be expanded"
        )
    if network.former_cni:
        yield from _check_migration(cluster)
    elif has_kube_router(settings.addons):
        yield Problem.at(("addons", NETWORK_POLICIES), "Cilium already enforces NetworkPolicies", "remove this add-on")


def _check_migration(cluster: Cluster) -> Iterator[Problem]:
    settings, later = cluster.settings, "set it after `network.former_cni` has been removed"
    if not settings.has_kube_proxy and settings.kube_proxy.mode != "none":
        yield Problem.at((*_SETTINGS, "replace_kube_proxy"), "nodes that still use flannel need kube-proxy", later)
    if not settings.is_tunnelled:
        yield Problem.at((*_SETTINGS, "native_routing"), "the migration from flannel needs Cilium's VXLAN", later)
    if settings.flannel.port == getattr(settings_of(settings.addons, CILIUM), "port", None):
        message = f"flannel uses the UDP port {settings.flannel.port} until the migration is complete"
        yield Problem.at((*_SETTINGS, "port"), message, "give Cilium another port, such as 8474")
    if has_kube_router(settings.addons) or settings.tenants:
        message = "nodes that have moved to Cilium do not enforce NetworkPolicies until this key is removed"
        hint = f"when all have moved, remove it, and `addons.{NETWORK_POLICIES}` if that is set"
        yield Problem.at(("network", "former_cni"), message, hint, warning=True)
