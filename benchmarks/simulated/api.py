"""The simulated Kubernetes API: nodes that are copies of a real one, and the applied objects."""

import base64
import gzip
import json
import re
import shlex
import time
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote_plus

from benchmarks.simulated.recorded import from_api
from kbootstrap.components.cluster.manifests import MANAGED_SELECTOR
from kbootstrap.facts.kubernetes.nodes import FLANNEL_LEASE
from kbootstrap.model.cluster import Cluster

_PATCH = re.compile(r"patch node (\S+) --type=merge --patch=('.*?')(?: 2>&1)? >/dev/null")
_TAINT = re.compile(r"taint node (\S+) --overwrite (.*?)(?: 2>&1)? >/dev/null")
_OURS = f"labelSelector={quote_plus(MANAGED_SELECTOR, safe='/')}"
_NODES = "/api/v1/nodes"
_ONE_NODE = re.compile(rf"{_NODES}\?fieldSelector=metadata.name%3D([\w.-]+)")
_PODS = "/api/v1/pods?"
_DNS = "/apis/apps/v1/namespaces/kube-system/deployments/coredns"
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
_EMPTY = {"/secrets?": "Secret", "/daemonsets?fieldSelector": "DaemonSet", "/deployments?fieldSelector": "Deployment"}
"""The queries that find nothing, with their kinds: for Helm releases, applied objects and kubeadm's workloads."""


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

    def answer(self, question: str) -> bytes:
        """Return the output of a script with API requests."""
        if not question.startswith("date "):
            return self._lists(question)
        transfers = question.split(" --next ")
        bodies = b"".join((self._lists(transfer) or b'{"kind":"List"}\n') + b"\x1e" for transfer in transfers)
        return b"%d\n%b" % (time.time(), base64.b64encode(gzip.compress(bodies, 1)))

    def _lists(self, question: str) -> bytes:
        """List all objects of the requested kinds, one line per list."""
        if "dryRun" in question:
            return b"{}\n"
        if "limit=" in question:
            return b'{"kind":"List"}\n'
        if kubelets := re.findall(r"/nodes/[^/]+/proxy/", question):
            return "".join(f"result 200 /api/v1{path}\n" for path in kubelets).encode()
        if "/endpointslices" in question:  # the script goes on to query the cluster DNS
            return b"{}\nhost 10.96.0.10 0\n"
        lists = [{"kind": f"{kind}List", "items": []} for query, kind in _EMPTY.items() if query in question]
        if _OURS in question:
            lists += [
                {"kind": f"{one['kind']}List", "apiVersion": one["apiVersion"], "items": [one]} for one in self.objects
            ]
        if _PODS in question and "fieldSelector" in question:
            lists.append({"kind": "PodList", "items": []})
        if node := _ONE_NODE.search(question):
            status = self._nodes[node[1]]["status"]
            now = {"lastHeartbeatTime": datetime.now(UTC).isoformat()}
            status["conditions"] = [condition | now for condition in status["conditions"]]
            lists.append({"kind": "NodeList", "items": [self._nodes[node[1]]]})
        elif _NODES in question:
            lists.append({"kind": "NodeList", "apiVersion": "v1", "items": list(self._nodes.values())})
        if _LEASES in question:
            names = ("kube-controller-manager", "kube-scheduler")
            renewed = {"renewTime": datetime.now(UTC).isoformat()}
            leases = [{"metadata": {"name": name}, "spec": renewed} for name in names]
            lists.append({"kind": "LeaseList", "items": leases})
        if _DNS in question:
            lists.append(from_api(_DNS))
        return b"".join(json.dumps(one).encode() + b"\n" for one in lists)


def _taint(text: str) -> dict[str, str]:
    pair, _, effect = text.rpartition(":")
    key, _, value = pair.partition("=")
    return {"key": key, "value": value, "effect": effect}
