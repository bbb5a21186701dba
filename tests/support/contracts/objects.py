"""Objects for a real apiserver."""

from typing import Any

from tests.support.contracts.loopback_cluster import made

APPS, RBAC = "apps/v1", "rbac.authorization.k8s.io/v1"


NFS = [{"name": "a", "nfs": {"server": "nas.invalid", "path": "/"}}]


def ingress(name: str, host: str | None, **more: object) -> dict[str, Any]:
    rules = [{"host": host} if host else {}] if host is not None else []
    return made("Ingress", name, "networking.k8s.io/v1", spec={"rules": rules, **more})


def pod(namespace: str = "shop", **more: object) -> dict[str, Any]:
    return made("Pod", f"{namespace}/a", spec={"containers": [{"name": "a", "image": "a"}], **more})


def node_port(port: int) -> dict[str, Any]:
    return made("Service", "shop/a", spec={"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]})
