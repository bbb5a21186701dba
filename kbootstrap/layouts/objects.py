"""The objects in which kubeadm and kubespray describe their cluster."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.kubernetes.api import NODES, ApiFact
from kbootstrap.kube.requests import LIST_TIMEOUT, ApiRequest, ApiResponse
from kbootstrap.layouts.setup import yaml_mapping

Object = Mapping[str, Any]

_SYSTEM = "namespaces/kube-system"
_QUERIES = (
    *(f"/api/v1/{_SYSTEM}/configmaps/{name}" for name in ("kubeadm-config", "kube-proxy", "coredns")),
    f"/api/v1/{_SYSTEM}/services/kube-dns",
    f"/apis/apps/v1/{_SYSTEM}/daemonsets/kube-proxy",
    f"/apis/apps/v1/{_SYSTEM}/deployments/coredns",
    f"/api/v1/{_SYSTEM}/pods?labelSelector=tier%3Dcontrol-plane",
    NODES,
)


@dataclass(frozen=True, slots=True)
class SystemObjects:
    """The Nodes, the control plane's mirror pods, and the other objects by `Kind/name`."""

    nodes: tuple[Object, ...]
    pods: tuple[Object, ...]
    named: Mapping[str, Object]

    def data(self, config_map: str) -> Mapping[str, str]:
        """Return the data of a ConfigMap; empty if it does not exist."""
        return dict(self.named.get(f"ConfigMap/{config_map}", {}).get("data") or {})

    def container(self, workload: str) -> Object:
        """Return the first container of a workload's pods; empty if there is none."""
        pod = self.named.get(workload, {}).get("spec", {}).get("template", {}).get("spec", {})
        return next(iter(pod.get("containers", ())), {})

    @property
    def cluster_configuration(self) -> dict[str, Any]:
        """kubeadm's ClusterConfiguration; empty if it was deleted."""
        return yaml_mapping(self.data("kubeadm-config").get("ClusterConfiguration", ""))


@dataclass(frozen=True, slots=True)
class KubeadmObjects(ApiFact[SystemObjects | None]):
    """The objects; None without an API response. Read on a control-plane host."""

    requests = tuple(ApiRequest(query, seconds=LIST_TIMEOUT) for query in _QUERIES)

    def value(self, responses: Sequence[ApiResponse]) -> SystemObjects | None:
        *named, pods, nodes = responses
        # A failed request must not look like a cluster without that object, such as kube-proxy.
        if not (pods.ok and nodes.ok and all(response.ok or response.is_missing for response in named)):
            return None
        objects = {f"{one.body['kind']}/{one.body['metadata']['name']}": one.body for one in named if one.ok}
        return SystemObjects(tuple(nodes.items), tuple(pods.items), objects)
