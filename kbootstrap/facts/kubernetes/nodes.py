"""Nodes, controller leader leases and unavailable cluster services, as the API reports them."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from ipaddress import IPv4Network, IPv6Network
from typing import Any

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.api import NODES, items, parse_responses
from kbootstrap.facts.kubernetes.api_query import ApiQuery, Get, quick
from kbootstrap.facts.kubernetes.pod_cidr import pod_cidr_of
from kbootstrap.model.cluster import Taint

LIST_TIMEOUT = 30
"""For the list of nodes, once the API has responded: with 1,000 nodes, that is more than 10 MB."""

CORDONED = "kbootstrap.io/cordoned"
"""Annotation that names the run that cordoned a node. A cordon without it was not set by kbootstrap."""

OUT_OF_SERVICE = Taint("node.kubernetes.io/out-of-service", "nodeshutdown", "NoExecute")
"""Tells Kubernetes that a node is off, so that its pods may be deleted and its volumes detached by force."""

UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized"
"""The taint that a node with an external cloud provider has until the cloud controller has initialized it."""

FLANNEL_LEASE = "flannel.alpha.coreos.com/backend-data"

PRESSURES = ("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable")
"""Conditions that keep pods off a node that is Ready."""

LOCAL_DNS = "coredns-local"
"""The DaemonSet of CoreDNS. A node reaches its own pod through the Service, and does not query those of the others."""

LEADER_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
_API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
_DNS = "/apis/apps/v1/namespaces/kube-system/deployments/coredns"
_LOCAL_DNS = f"/apis/apps/v1/namespaces/kube-system/daemonsets/{LOCAL_DNS}"
_KUBE_PROXY = "/apis/apps/v1/namespaces/kube-system/daemonsets?fieldSelector=metadata.name%3Dkube-proxy"
_SMALL_QUERIES = (LEADER_LEASES, _API_SERVICES, _DNS, _LOCAL_DNS, _KUBE_PROXY)


@dataclass(frozen=True, slots=True)
class NodeState:
    """A node as the API knows it; `ready` is True, False or Unknown."""

    name: str
    created: datetime
    version: str
    ready: str
    message: str
    schedulable: bool
    cordoned_by: str = ""
    """The kbootstrap run that cordoned the node."""
    pod_cidr: IPv4Network | None = None
    """The node's pod CIDR."""
    has_flannel_lease: bool = False
    """Whether flanneld has announced the node's pod CIDR to the other nodes."""
    pressures: tuple[str, ...] = ()
    """The conditions in PRESSURES that the node reports."""
    pod_cidr6: IPv6Network | None = None
    taints: tuple[Taint, ...] = ()
    tunnel: str = ""
    """The end of flannel's VXLAN tunnel to the node, as "MAC ADDRESS"; empty with another backend."""
    network_message: str = ""
    """The reason and the message of the condition NetworkUnavailable."""

    @property
    def is_fenced(self) -> bool:
        """Whether the node has the out-of-service taint, with any value."""
        return any((taint.key, taint.effect) == (OUT_OF_SERVICE.key, OUT_OF_SERVICE.effect) for taint in self.taints)


@dataclass(frozen=True, slots=True)
class Lease:
    """A Lease in kube-system: its holder and last renewal time."""

    name: str
    holder: str
    renewed: datetime | None


@dataclass(frozen=True, slots=True)
class ApiService:
    """An aggregated API, its backing `service` (namespace/name), and why it is unavailable."""

    name: str
    service: str
    message: str


@dataclass(frozen=True, slots=True)
class Replicas:
    """How many pods a workload should have, and how many are ready."""

    wanted: int
    ready: int


@dataclass(frozen=True, slots=True)
class ApiView:
    """The nodes, leases, unavailable APIServices and CoreDNS replicas in the API. `dns` is None without CoreDNS."""

    nodes: tuple[NodeState, ...]
    leases: tuple[Lease, ...]
    unavailable_services: tuple[ApiService, ...] = ()
    dns: Replicas | None = None
    local_dns: Replicas | None = None
    has_kube_proxy_pods: bool = False
    """Whether the DaemonSet kube-proxy exists, as with kubeadm."""


@dataclass(frozen=True, slots=True)
class ApiState(ApiQuery[ApiView | None]):
    """Nodes, leases, APIServices and CoreDNS replicas; None without an API response. Read on a control-plane host."""

    is_probe = True
    requests = (*quick(*_SMALL_QUERIES), Get(NODES, seconds=LIST_TIMEOUT))

    def value(self, output: bytes, now: datetime) -> ApiView | None:
        responses = {response.get("kind"): response for response in parse_responses(output)}
        if not {"NodeList", "LeaseList"} <= responses.keys():
            return None
        return ApiView(
            nodes=tuple(map(parse_node, items(responses["NodeList"]))),
            leases=tuple(map(_parse_lease, items(responses["LeaseList"]))),
            unavailable_services=_unavailable_services(responses.get("APIServiceList", {})),
            dns=replicas(responses["Deployment"]) if "Deployment" in responses else None,
            local_dns=replicas(responses["DaemonSet"]) if "DaemonSet" in responses else None,
            has_kube_proxy_pods=bool(items(responses.get("DaemonSetList", {}))),
        )


def api_view(facts: Mapping[str, Facts]) -> ApiView | None:
    """Return the `ApiState` of the first host that has one."""
    return next(filter(None, (of_host.get(ApiState(), None) for of_host in facts.values())), None)


@dataclass(frozen=True, slots=True)
class UnavailableServices(ApiQuery[tuple[ApiService, ...] | None]):
    """The APIServices that are not available; None without an API response. Read on a control-plane host."""

    requests = (Get(_API_SERVICES),)

    def value(self, output: bytes, now: datetime) -> tuple[ApiService, ...] | None:
        return next(map(_unavailable_services, parse_responses(output)), None)


def _unavailable_services(response: Mapping[str, Any]) -> tuple[ApiService, ...]:
    return tuple(filter(None, map(_unavailable_service, items(response))))


def parse_node(node: Mapping[str, Any]) -> NodeState:
    """Read the state of a Node object."""
    status = node["status"]
    conditions = {condition["type"]: condition for condition in status.get("conditions", ())}
    ready: Mapping[str, str] = conditions.get("Ready", {})
    network: Mapping[str, str] = conditions.get("NetworkUnavailable", {})
    return NodeState(
        name=node["metadata"]["name"],
        created=_parse_time(node["metadata"]["creationTimestamp"]) or datetime.fromtimestamp(0, UTC),
        version=status["nodeInfo"]["kubeletVersion"].removeprefix("v"),
        ready=ready.get("status", "Unknown"),
        message=ready.get("message", ""),
        schedulable=not node["spec"].get("unschedulable", False),
        cordoned_by=node["metadata"].get("annotations", {}).get(CORDONED, ""),
        pod_cidr=pod_cidr_of(node),
        has_flannel_lease=FLANNEL_LEASE in node["metadata"].get("annotations", {}),
        pressures=tuple(name for name in PRESSURES if conditions.get(name, {}).get("status") == "True"),
        pod_cidr6=next((IPv6Network(cidr) for cidr in node["spec"].get("podCIDRs", ()) if ":" in cidr), None),
        taints=tuple(
            Taint(taint["key"], taint.get("value", ""), taint["effect"]) for taint in node["spec"].get("taints", ())
        ),
        tunnel=_tunnel(node["metadata"].get("annotations", {})),
        network_message=": ".join(filter(None, (network.get("reason"), network.get("message")))),
    )


def _tunnel(annotations: Mapping[str, str]) -> str:
    mac = re.search(r'"VtepMAC":"([0-9a-f:]+)"', annotations.get(FLANNEL_LEASE, ""))
    return f"{mac[1]} {annotations.get('flannel.alpha.coreos.com/public-ip', '')}" if mac else ""


def node_ips(node: Mapping[str, Any]) -> list[str]:
    """Return the addresses at which a node is reached, IPv4 first. A cloud controller may report only external ones."""
    listed = node["status"].get("addresses", ())
    internal, external = (
        [entry["address"] for entry in listed if entry["type"] == f"{kind}IP"] for kind in ("Internal", "External")
    )
    return sorted(internal or external, key=lambda address: ":" in address)


def _parse_lease(lease: Mapping[str, Any]) -> Lease:
    spec = lease["spec"]
    return Lease(lease["metadata"]["name"], spec.get("holderIdentity", ""), _parse_time(spec.get("renewTime", "")))


def _unavailable_service(item: Mapping[str, Any]) -> ApiService | None:
    """Return an APIService if it is unavailable, else None. Those served by the apiserver are always available."""
    states = {state["type"]: state for state in item.get("status", {}).get("conditions", ())}
    available = states.get("Available", {"status": "True"})
    if available["status"] == "True":
        return None
    service = item["spec"].get("service") or {}
    return ApiService(
        name=item["metadata"]["name"],
        service=f"{service.get('namespace', '')}/{service.get('name', '')}",
        message=available.get("message", ""),
    )


def replicas(workload: Mapping[str, Any]) -> Replicas:
    """Return the replica counts of a Deployment, StatefulSet or DaemonSet."""
    status = workload["status"]
    if workload["kind"] == "DaemonSet":
        return Replicas(status["desiredNumberScheduled"], status["numberReady"])
    return Replicas(workload["spec"].get("replicas", 1), status.get("readyReplicas", 0))


def _parse_time(text: str) -> datetime | None:
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        return None
