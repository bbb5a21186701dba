"""The simulated Kubernetes API: nodes that are copies of a real one, and the applied objects."""

import gzip
import json
import re
import shlex
import time
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote_plus

from benchmarks.simulated.recorded import from_api
from kbootstrap.checks.conditions import ELECTED
from kbootstrap.components.cluster.manifests import MANAGED_SELECTOR
from kbootstrap.facts.kubernetes.api import list_path
from kbootstrap.facts.kubernetes.nodes import FLANNEL_LEASE
from kbootstrap.facts.kubernetes.objects import object_path
from kbootstrap.model.cluster import Cluster

_PATCH = re.compile(r"patch node (\S+) --type=merge --patch=('.*?')(?: 2>&1)? >/dev/null")
_TAINT = re.compile(r"taint node (\S+) --overwrite (.*?)(?: 2>&1)? >/dev/null")
_OURS = f"labelSelector={quote_plus(MANAGED_SELECTOR, safe='/')}"
_NODES = "/api/v1/nodes"
_ONE_NODE = re.compile(rf"{_NODES}\?fieldSelector=metadata.name%3D([\w.-]+)")
_DNS = "/apis/apps/v1/namespaces/kube-system/deployments/coredns"
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
_PATH = re.compile(r"""'url = "'[^']*'(/[^']*)"'""")


class Api:
    """An API in which every node of the cluster is registered from the start."""

    def __init__(self, cluster: Cluster) -> None:
        node = json.dumps(from_api(_NODES)["items"][0])
        ranges = cluster.settings.network.pods.subnets(new_prefix=cluster.settings.network.node_prefix)
        self.objects: list[Any] = []
        self._nodes: dict[str, Any] = {}
        for host, part in zip(cluster.nodes, ranges, strict=False):
            own = self._nodes[host.name] = json.loads(node)
            own["metadata"] |= {"name": host.name, "labels": {}, "annotations": {FLANNEL_LEASE: "{}"}}
            own["spec"] = {"podCIDR": str(part)}
        self.ranges = [own["spec"]["podCIDR"] for own in self._nodes.values()]

    def change(self, script: str) -> None:
        """Apply the labels, annotations and taints that a script sets on nodes."""
        for name, patch in _PATCH.findall(script):
            for key, values in json.loads(shlex.split(patch)[0])["metadata"].items():
                self._nodes[name]["metadata"][key] |= values
        for name, taints in _TAINT.findall(script):
            self._nodes[name]["spec"]["taints"] = [_taint(taint) for taint in shlex.split(taints)]

    def answer(self, script: str) -> bytes:
        """Return the output of a script with API requests."""
        bodies = (json.dumps(self._respond(path)) for path in _PATH.findall(script))
        text = "".join(f"{body}\n\x1e{number} 200 0 \n" for number, body in enumerate(bodies))
        return b"%d\n%b" % (time.time(), gzip.compress(text.encode(), 1))

    def _respond(self, path: str) -> Any:  # noqa: ANN401 - JSON
        resource, _, query = path.partition("?")
        name = resource.rpartition("/")[2]
        now = datetime.now(UTC).isoformat()
        if resource.startswith(f"{_LEASES}/"):
            return {"spec": {"renewTime": now}}
        if applied := next((one for one in self.objects if object_path(one) == resource), None):
            status = from_api(_DNS)["status"] | {"desiredNumberScheduled": 1, "numberReady": 1}
            return applied | {"metadata": applied["metadata"] | {"generation": 1}, "status": status}
        if resource == f"{_NODES}/{name}":
            return self._nodes[name]
        if "includeObject=None" in query:
            return {"rows": [{"cells": [node, "Ready"]} for node in self._nodes]}
        return {"kind": "List", "metadata": {}, "items": [] if "limit=" in query else self._items(resource, query, now)}

    def _items(self, resource: str, query: str, now: str) -> list[Any]:
        if _OURS in query:
            return [one for one in self.objects if list_path(one["apiVersion"], one["kind"]) == resource]
        if node := _ONE_NODE.match(f"{resource}?{query}"):
            status = self._nodes[node[1]]["status"]
            status["conditions"] = [condition | {"lastHeartbeatTime": now} for condition in status["conditions"]]
            return [self._nodes[node[1]]]
        if resource == _LEASES:
            return [{"metadata": {"name": name}, "spec": {"renewTime": now}} for name in ELECTED]
        if resource.endswith("/endpointslices"):
            return [
                {"addressType": "IPv4", "endpoints": [{"addresses": ["10.244.0.2"], "conditions": {"ready": True}}]}
            ]
        return [*self._nodes.values()] if resource == _NODES else []


def _taint(text: str) -> dict[str, str]:
    pair, _, effect = text.rpartition(":")
    key, _, value = pair.partition("=")
    return {"key": key, "value": value, "effect": effect}
