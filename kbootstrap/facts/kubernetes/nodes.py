"""Nodes, controller leader leases and unavailable cluster services, as the API reports them."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from ipaddress import IPv4Network, IPv6Network
from typing import Any

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.api import NODES, ApiFact
from kbootstrap.kube.requests import AS_TABLE, KUBELET_CONF, LIST_TIMEOUT, ApiRequest, ApiResponse, quick
from kbootstrap.model.cluster import Taint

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
API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
_DNS = "/apis/apps/v1/namespaces/kube-system/deployments/coredns"
_LOCAL_DNS = f"/apis/apps/v1/namespaces/kube-system/daemonsets/{LOCAL_DNS}"
_KUBE_PROXY = "/apis/apps/v1/namespaces/kube-system/daemonsets?fieldSelector=metadata.name%3Dkube-proxy"
_SMALL_QUERIES = (LEADER_LEASES, API_SERVICES, _DNS, _LOCAL_DNS, _KUBE_PROXY)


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
class ApiState(ApiFact[ApiView | None]):
    """Nodes, leases, APIServices and CoreDNS replicas; None without an API response. Read on a control-plane host."""

    requests = (*quick(*_SMALL_QUERIES), *quick(NODES, seconds=LIST_TIMEOUT))

    def value(self, responses: Sequence[ApiResponse]) -> ApiView | None:
        leases, services, dns, local_dns, kube_proxy, nodes = responses
        if not (nodes.ok and leases.ok):
            return None
        return ApiView(
            nodes=tuple(map(parse_node, nodes.items)),
            leases=tuple(map(_parse_lease, leases.items)),
            unavailable_services=_unavailable_services(services),
            dns=replicas(dns.body) if dns.ok else None,
            local_dns=replicas(local_dns.body) if local_dns.ok else None,
            has_kube_proxy_pods=bool(kube_proxy.items),
        )


def api_view(facts: Mapping[str, Facts]) -> ApiView | None:
    """Return the `ApiState` of the first host that has one."""
    return next(filter(None, (of_host.get(ApiState(), None) for of_host in facts.values())), None)


@dataclass(frozen=True, slots=True)
class NodeStatuses(ApiFact[Mapping[str, tuple[str, ...]] | None]):
    """The words of each node's STATUS in `kubectl get nodes`, such as Ready and SchedulingDisabled; None if unknown."""

    requests = (ApiRequest(f"{NODES}?includeObject=None", accept=AS_TABLE),)

    def value(self, responses: Sequence[ApiResponse]) -> Mapping[str, tuple[str, ...]] | None:
        rows = (row["cells"] for row in responses[0].body.get("rows") or ())
        return {name: tuple(status.split(",")) for name, status, *_ in rows} if responses[0].ok else None


@dataclass(frozen=True, slots=True)
class UnavailableServices(ApiFact[tuple[ApiService, ...] | None]):
    """The APIServices that are not available; None without an API response. Read on a control-plane host."""

    requests = (ApiRequest(API_SERVICES),)

    def value(self, responses: Sequence[ApiResponse]) -> tuple[ApiService, ...] | None:
        return _unavailable_services(responses[0]) if responses[0].ok else None


def _unavailable_services(response: ApiResponse) -> tuple[ApiService, ...]:
    return tuple(filter(None, map(_unavailable_service, response.items)))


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


@dataclass(frozen=True, slots=True)
class NodePodCidr(ApiFact[IPv4Network | None]):
    """The node's pod CIDR; None until one is assigned, and without a response. Read on the node itself."""

    node: str

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return (ApiRequest(f"{NODES}/{self.node}", kubeconfig=KUBELET_CONF, repeats=False),)

    def value(self, responses: Sequence[ApiResponse]) -> IPv4Network | None:
        return pod_cidr_of(responses[0].body) if responses[0].ok else None


def pod_cidr_of(node: Mapping[str, Any]) -> IPv4Network | None:
    """Return a Node object's pod CIDR; None if it has none or it is IPv6."""
    cidr = node["spec"].get("podCIDR", "")
    return IPv4Network(cidr) if cidr and ":" not in cidr else None
