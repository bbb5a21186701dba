"""What is in effect, where that can differ from what kbootstrap wrote: CNI files, routes, objects and DNS."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from typing import Any

import yaml

from kbootstrap.components.cluster.core_addons import CORE_MANIFESTS, core_objects
from kbootstrap.components.cluster.kubectl import FIELD_MANAGER
from kbootstrap.components.cluster.manifests import digest_of
from kbootstrap.components.cluster.ownership import changed_fields
from kbootstrap.components.node import flannel
from kbootstrap.components.node.containerd import CNI_CONFIG
from kbootstrap.components.node.name_servers import resolv_conf_of
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.nodes import NodeState, api_view
from kbootstrap.facts.kubernetes.objects import ExpectedObjects, ObjectStates
from kbootstrap.facts.kubernetes.pending import STUCK_SECONDS
from kbootstrap.facts.kubernetes.reach import KubeletAccess
from kbootstrap.facts.network.dns import OUTSIDE, ClusterDns, DnsResponse
from kbootstrap.facts.network.packet_path import ChosenRoutes, DroppingChains, RoutingRules
from kbootstrap.facts.network.pod_network import FirstCniConfig
from kbootstrap.facts.network.resolver import DnsPodServers
from kbootstrap.facts.system.identity import Identity
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.health.status.outcomes import MAX_EXAMINED
from kbootstrap.health.status.snapshot import Snapshot, full_name, last_written
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.model.sections.settings import Settings

_CNI = FirstCniConfig(CNI_CONFIG)
_SAVED = tuple(map(PathState, CORE_MANIFESTS))
_DELEGATES = re.compile(r'"type"\s*:\s*"(multus|genie)')
_ENDPOINT_FLAGS = ("advertise-address", "endpoint-reconciler-type")
_OTHER_NETWORK = "v1.multus-cni.io/default-network"


@dataclass(frozen=True, slots=True)
class OtherNetwork:
    """A CNI file that takes the place of flannel's, and running pods whose addresses are not in the node's pod CIDR."""

    cidr: IPv4Network
    file: str
    pods: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Detour:
    """A node's packets for `targets` are discarded, or leave through other `interfaces` than flannel's routes."""

    targets: Sequence[str]
    address: IPv4Address
    interfaces: Sequence[str]
    rules: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class InEffect:
    """The differences, by host unless stated."""

    other_networks: Mapping[str, OtherNetwork]
    detours: Mapping[str, Detour]
    changed_objects: Mapping[str, Sequence[str]]
    """The changed fields of core objects, by object."""
    former_servers: Mapping[str, Sequence[str]]
    """Name servers that its CoreDNS pods still use. Read where outside names fail."""
    filters: Mapping[str, tuple[str, ...]]
    """The chains that can drop packets. Read where packets are lost."""
    foreign_api_endpoints: Sequence[str]
    """The endpoints of the Service `kubernetes` that are no addresses of control-plane hosts."""
    unadvertised: Sequence[str]
    """The control-plane hosts that are not among its endpoints."""


def has_stable_flannel(settings: Settings) -> bool:
    """Whether the CNI file and the routes are compared: with flannel, outside of migrations."""
    return settings.network.cni == "flannel" and not settings.network.former_pods


def effect_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host at first."""
    if host.is_node and has_stable_flannel(cluster.settings):
        yield from (_CNI, RoutingRules())
    if host == cluster.first_control_plane:
        yield from _SAVED


def further_effect_facts(cluster: Cluster, facts: Mapping[str, Facts]) -> Mapping[str, Sequence[Fact[Any]]]:
    """The facts that those ask for, by host. The kernel's choice is read only where it can differ."""
    wanted: dict[str, list[Fact[Any]]] = {name: [] for name in facts}
    cidrs = _pod_cidrs(facts)
    for name, of_host in facts.items():
        if probes := _probes(cluster, name, of_host, cidrs):
            wanted[name].append(ChosenRoutes(tuple(probes)))
    lost: dict[str, None] = {}
    outside: dict[str, None] = {}
    for name, of_host in facts.items():
        for response in _responses(of_host):
            if response.source == OUTSIDE and response.has_failed:
                outside[response.node or name] = None
            elif response.rcode is None:
                lost |= dict.fromkeys((response.node or name, name))
        for access in (of_host[fact] for fact in of_host if isinstance(fact, KubeletAccess)):
            lost |= {host: None for node, error in access.items() if error for host in (node, name)}
    for name in [name for name in outside if name in facts][:MAX_EXAMINED]:
        wanted[name].append(DnsPodServers(resolv_conf_of(cluster, cluster.host(name))))
    for name in [name for name in lost | outside if len(facts) == len(cluster.hosts) and name in facts][:MAX_EXAMINED]:
        wanted[name].append(DroppingChains())  # the loss of a host explains lost packets
    return wanted


def in_effect(cluster: Cluster, facts: Mapping[str, Facts]) -> InEffect:
    """Evaluate the facts of the hosts that could be read."""
    cidrs = _pod_cidrs(facts)
    detours = {name: _detour(cluster, name, of_host, cidrs) for name, of_host in facts.items()}
    servers = {name: of_host[f] for name, of_host in facts.items() for f in of_host if isinstance(f, DnsPodServers)}
    seen = Snapshot.of(facts)
    endpoints = _api_endpoints(cluster, seen)
    owners = {str(host.address): host.name for host in cluster.control_planes}
    return InEffect(
        foreign_api_endpoints=[address for address in endpoints if address not in owners],
        unadvertised=[name for address, name in owners.items() if address not in endpoints],
        other_networks=dict(_other_networks(facts, seen, cidrs)),
        detours={name: detour for name, detour in detours.items() if detour},
        changed_objects=dict(_changed_objects(cluster, facts)),
        former_servers=servers,
        filters={name: of_host[DroppingChains()] for name, of_host in facts.items() if DroppingChains() in of_host},
    )


def _api_endpoints(cluster: Cluster, seen: Snapshot) -> list[str]:
    """Return the addresses to which pods send API requests; none while they change, or if the inventory sets them."""
    flags = {flag for host in cluster.control_planes for flag in cluster.settings_for(host).kube_apiserver.extra_args}
    return [
        endpoint["addresses"][0]
        for item in seen.live("EndpointSlice")
        if full_name(item) == "default/kubernetes" and flags.isdisjoint(_ENDPOINT_FLAGS)
        if (seen.at - last_written(item)).total_seconds() > STUCK_SECONDS
        for endpoint in item.get("endpoints") or ()
    ]


def _responses(facts: Facts) -> Iterator[DnsResponse]:
    return (response for fact in facts if isinstance(fact, ClusterDns) for response in facts[fact])


def _pod_cidrs(facts: Mapping[str, Facts]) -> dict[str, IPv4Network]:
    api = api_view(facts)
    nodes: Sequence[NodeState] = api.nodes if api else ()
    return {node.name: node.pod_cidr for node in nodes if node.pod_cidr and node.has_flannel_lease}


def _other_networks(
    facts: Mapping[str, Facts], seen: Snapshot, cidrs: Mapping[str, IPv4Network]
) -> Iterator[tuple[str, OtherNetwork]]:
    """A file that delegates to flannel's, or has a copy of it, gives pods the same addresses."""
    strays: dict[str, dict[str, str]] = {}
    for pod in seen.live("Pod"):
        node, address = pod["spec"].get("nodeName"), pod["status"].get("podIP", "")
        is_exempt = pod["spec"].get("hostNetwork") or _OTHER_NETWORK in pod["metadata"].get("annotations", {})
        is_judged = pod["status"].get("phase") == "Running" and not is_exempt  # a finished one keeps its old address
        if node in cidrs and "." in address and is_judged and IPv4Address(address) not in cidrs[node]:
            strays.setdefault(node, {})[full_name(pod)] = address
    for name, cidr in cidrs.items():
        if name in facts and _CNI in facts[name]:
            file, content = facts[name][_CNI]
            is_other = file and file < flannel.CONFLIST and not (_DELEGATES.search(content) or f'"{cidr}"' in content)
            if is_other or name in strays:
                yield name, OtherNetwork(cidr, str(CNI_CONFIG / file) if is_other else "", strays.get(name, {}))


def _probes(cluster: Cluster, host: str, facts: Facts, cidrs: Mapping[str, IPv4Network]) -> dict[IPv4Address, str]:
    """Return addresses whose route can differ from flannel's, each with its node; that of the DNS Service has none."""
    if RoutingRules() not in facts or not cidrs:
        return {}
    own = next(iter(cidrs.values())).prefixlen
    narrower = [route.network for route in facts[Identity()].routes if route.network.prefixlen > own]
    probes = {network[network.num_addresses // 2]: n for network in narrower for n in cidrs if network[0] in cidrs[n]}
    if facts[RoutingRules()]:
        probes |= {cidr[2]: name for name, cidr in cidrs.items()} | {cluster.dns_addresses[0]: ""}
    return probes


def _detour(cluster: Cluster, host: str, facts: Facts, cidrs: Mapping[str, IPv4Network]) -> Detour | None:
    """Compare the kernel's choice with the route of the main table that flannel has set up."""
    probes = _probes(cluster, host, facts, cidrs)
    chosen = facts.get(ChosenRoutes(tuple(probes)), {})
    if not chosen:
        return None
    routes = {route.network: route.interface for route in facts[Identity()].routes}
    wrong = {}
    for address, interface in chosen.items():
        if node := probes[address]:
            expected = routes.get(cidrs[node]) or (node != host and routes.get(cluster.settings.network.pods))
            if expected and interface != expected:
                wrong[address] = f"the pods of {node}"
        elif not interface:
            wrong[address] = "Services"
    if not wrong:
        return None
    interfaces = sorted({chosen[address] for address in wrong} - {""})
    return Detour([*dict.fromkeys(wrong.values())], next(iter(wrong)), interfaces, facts[RoutingRules()])


def _changed_objects(cluster: Cluster, facts: Mapping[str, Facts]) -> Iterator[tuple[str, Sequence[str]]]:
    """Compare the core objects with the manifests that the last `up` has applied, whatever the inventory says now."""
    states = (of_host.get(ExpectedObjects(core_objects(cluster)), ObjectStates()) for of_host in facts.values())
    live = {ObjectKey.of(item): item for state in states for item in state.present}
    for wanted in _saved_objects(facts.get(cluster.first_control_plane.name, Facts())):
        item = live.get(key := ObjectKey.of(wanted))
        if (
            item
            and digest_of(item) in (digest_of(wanted), "")
            and (fields := changed_fields(wanted, item, FIELD_MANAGER))
        ):
            yield str(key), fields


def _saved_objects(facts: Facts) -> Iterator[Object]:
    """A damaged file is reported as drift."""
    for fact in _SAVED:
        with suppress(yaml.YAMLError, LookupError, TypeError, AttributeError):
            documents = yaml.load_all(facts.get(fact, ABSENT).content, Loader=yaml.CSafeLoader)
            yield from [item for item in documents if item and ObjectKey.of(item)]
