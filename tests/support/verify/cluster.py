"""A stand-in for a cluster that runs the pods of `verify`."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from kbootstrap.kube.client import ApiError, Client
from kbootstrap.verify.support.kube import Object

NODES = ("cp1", "w1")


@dataclass
class FakeCluster:
    """A fake API whose objects are ready immediately; its fields inject faults."""

    namespaces: dict[str, Object] = field(default_factory=dict)
    created: list[Object] = field(default_factory=list)
    unready: tuple[str, ...] = ()
    other_nodes: tuple[str, ...] = ()
    """The nodes that are not in the inventory."""
    full: tuple[str, ...] = ()
    """The nodes where pods get no new volumes."""
    warnings: tuple[str, ...] = ()
    log: str = "Started HTTP server on port 8080"
    ended: str = "exit code 0"
    refuses: str = ""
    unissued: str = ""
    """Why there is no certificate."""
    admits_unguarded: bool = False
    stuck: bool = False
    early: str = "Failed"
    """How the pods end that connect at once although a policy isolates them."""
    store: str = "missing 'Authorization' request header"
    """What a pod gets from the stores of metrics and logs."""
    dials: bool = True
    replicates: bool = True
    assigned: str = "198.18.0.200"
    """The address of a Service of type LoadBalancer."""

    def create(self, path: str, body: Object) -> Object:
        if body["kind"] == self.refuses:
            raise ApiError(f"POST {path}", 403, json.dumps({"message": f"{body['kind']} is forbidden"}).encode())
        if self.refuses == "hostPort" and "hostPort" in json.dumps(body):
            raise ApiError(f"POST {path}", 400, json.dumps({"message": "host ports are disallowed"}).encode())
        if body["metadata"].get("name") == "unguarded" and not self.admits_unguarded:
            raise ApiError(f"POST {path}", 403, json.dumps({"message": "a policy denied request"}).encode())
        self.created.append(body)
        if body["kind"] == "Namespace":
            made = {"creationTimestamp": datetime.now(UTC).isoformat(), **body["metadata"]}
            self.namespaces[made["name"]] = {"metadata": made, "status": {"phase": "Active"}}
        spec = {"clusterIP": "10.96.7.7", "ports": [{"nodePort": 30777}]} if body["kind"] == "Service" else {}
        return {**body, "spec": {**body.get("spec", {}), **spec}}

    def delete(self, path: str) -> None:
        if not self.stuck:
            self.namespaces.pop(path.rpartition("/")[2])

    def get(self, path: str, **query: str) -> Object:
        name = path.rpartition("/")[2]
        if "/certificates/" in path:
            response = {"type": "Ready", "status": "False" if self.unissued else "True", "message": self.unissued}
            return {"status": {"conditions": [response]}}
        if "/services/" in path:
            status = {"loadBalancer": {"ingress": [{"ip": self.assigned}]}}
            return {"spec": {"clusterIP": "10.96.8.8"}, "status": status}
        if name not in self.namespaces:
            raise ApiError(f"GET {path}", 404, b"{}")
        return self.namespaces[name]

    find = Client.find

    def items(self, path: str, **query: str) -> list[Object]:
        if query.get("labelSelector") == "app=replica" and not self.replicates:
            return [{"status": {}}] if path.endswith("/replicasets") else []
        if query.get("labelSelector") == "app=early":
            return [{**body, "status": {"phase": self.early}} for body in self.created if body["kind"] == "Pod"]
        if path.endswith("/pods"):
            unready = self.full if query.get("labelSelector") == "app=local-path" else self.unready
            return [self._pod(node, unready) for node in NODES]
        if path.endswith("/events"):
            return [{"message": warning} for warning in self.warnings]
        return list(self.namespaces.values())

    def rows(self, path: str) -> list[list[str]]:
        return [[node, "Ready"] for node in (*NODES, *self.other_nodes) if node not in self.unready]

    def text(self, path: str) -> str:
        if "/dial?" in path:
            response = path.split("/")[6].partition(":")[0] if "request=hostname" in path else self.store
            return json.dumps({"responses": [response]} if self.dials else {"errors": ["timeout"]})
        return self.log

    def run(self, namespace: str, pod: str, command: Sequence[str]) -> str:
        return self.ended

    def _pod(self, node: str, unready: Sequence[str]) -> Object:
        ready = {"type": "Ready", "status": "False" if node in unready else "True"}
        status = {"conditions": [ready], "phase": "Pending", "podIP": f"10.244.{NODES.index(node)}.9"}
        containers = [{"ports": [{"name": "dns", "containerPort": 1053}]}]
        return {
            "metadata": {"name": f"web-{node}", "labels": {"app.kubernetes.io/name": "monitoring"}},
            "spec": {"nodeName": node, "containers": containers},
            "status": status,
        }
