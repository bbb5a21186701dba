"""The objects of the live checks: a pod on every node, and Services in front of them."""

import os
import secrets
import socket
from collections.abc import Collection, Sequence
from copy import deepcopy
from datetime import datetime, timedelta

from kbootstrap.facts.kubernetes.api import list_path
from kbootstrap.urls import url_host
from kbootstrap.verify.support.kube import Object

PREFIX = "kbootstrap-verify-"
LABEL = "kbootstrap.io/verify"
OWNER = "kbootstrap.io/owner"

APP = "web"
REPLICA = "replica"
PORT = 8080
SERVICE_PORT = 80
CLUSTER_SERVICE = "web"
EGRESS_SERVICE = "egress"
HOST_PORTS = range(24_000, 29_000)
"""Below NodePorts and ephemeral ports. Each verification picks one at random, so that two can run at once."""
NODE_PORT_SERVICE = "web-node-port"
SECRET = "sealed"  # noqa: S105 - its name
SECRET_TEXT = "what nobody should find in etcd"  # noqa: S105 - it hides nothing

NOBODY = 65534

STALE_AFTER = timedelta(minutes=15)
"""Longer than any verification takes; an older namespace was left by one that was killed."""


def owner() -> str:
    """Return HOSTNAME/PID of this process, which marks the test namespace so that a stale one can be detected."""
    return f"{socket.gethostname()}/{os.getpid()}"


def is_stale(made_by: str, made_at: datetime, now: datetime) -> bool:
    """Whether the verification that created a namespace has ended without deleting it."""
    machine, _, process = made_by.rpartition("/")
    if machine == socket.gethostname() and process.isdigit():
        return not _is_running(int(process))
    return now - made_at > STALE_AFTER


def _is_running(process: int) -> bool:
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass  # it belongs to another user
    return True


def collection_path(namespace: str, body: Object) -> str:
    """The API path at which an object is created in a namespace."""
    group, _, plural = list_path(body["apiVersion"], body["kind"]).rpartition("/")
    return f"{group}/namespaces/{namespace}/{plural}"


def namespace() -> Object:
    """Return the manifest of a temporary namespace for the live checks, with a random name."""
    metadata = {
        "name": f"{PREFIX}{secrets.token_hex(3)}",
        # For a hostPort, which even the baseline level forbids. Apart from it the pods are restricted.
        "labels": {LABEL: "true", "pod-security.kubernetes.io/enforce": "privileged"},
        "annotations": {OWNER: owner()},
    }
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}


def web(image: str, name: str = APP, host_port: int | None = None) -> Object:
    """A DaemonSet with an HTTP server on every node."""
    more = {
        "ports": [{"containerPort": PORT, **({"hostPort": host_port} if host_port else {})}],
        "readinessProbe": {"httpGet": {"path": "/hostname", "port": PORT}, "periodSeconds": 1},
    }
    server = _container(name, image, "netexec", f"--http-port={PORT}", "--udp-port=-1")
    return _daemon_set(name, {"containers": [server | more]})


def replica(image: str) -> Object:
    """A Deployment with one pod, which passes through two controllers and the scheduler."""
    body = _daemon_set(REPLICA, {"containers": [_container(REPLICA, image, "pause")]})
    return {**body, "kind": "Deployment"}


def on_nodes(nodes: Collection[str], body: Object) -> Object:
    """Return a workload whose pods run only on `nodes`."""
    return _with_affinity(body, [{"matchFields": [_node_name("In", node)]} for node in nodes])


def isolation(name: str) -> Object:
    """A NetworkPolicy that denies all traffic to and from the pods of the app `name`, except from their own node."""
    spec = {"podSelector": {"matchLabels": {"app": name}}, "policyTypes": ["Ingress", "Egress"]}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec}


def first_packet(image: str, name: str, node: str, address: str) -> Object:
    """A pod of the app `name` that connects to a test pod as soon as it starts, and succeeds if it gets through."""
    client = _container(name, image, "connect", "--timeout=1s", f"{url_host(address)}:{PORT}")
    template = _daemon_set(name, {"containers": [client], "nodeName": node, "restartPolicy": "Never"})["spec"][
        "template"
    ]
    metadata = {"generateName": f"{name}-", **template["metadata"]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}


def writers(image: str, storage_class: str) -> Object:
    """A DaemonSet whose pods start only after writing to a new volume."""
    claim = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": storage_class,
        "resources": {"requests": {"storage": "1Mi"}},
    }
    writing = _container("writing", image, "mounttest", "--new_file_0644=/volume/written")
    pod = {
        "initContainers": [writing | {"volumeMounts": [{"name": "volume", "mountPath": "/volume"}]}],
        "containers": [_container("done", image, "pause")],
        "volumes": [{"name": "volume", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}],
    }
    return _daemon_set(storage_class, pod)


def _container(name: str, image: str, *args: str) -> Object:
    return {
        "name": name,
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "args": list(args),
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }


def _daemon_set(name: str, containers: Object) -> Object:
    """A DaemonSet that tolerates all taints, with a restricted security context."""
    pod = {
        **containers,
        "tolerations": [{"operator": "Exists"}],
        "terminationGracePeriodSeconds": 0,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "securityContext": {"runAsNonRoot": True, "runAsUser": NOBODY, "seccompProfile": {"type": "RuntimeDefault"}},
    }
    labels = {"app": name}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    return {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": name}, "spec": spec}


def avoiding(nodes: Collection[str], body: Object) -> Object:
    """Return a DaemonSet that has no pods on `nodes`. Any other object is returned unchanged."""
    if not nodes or body["kind"] != "DaemonSet":
        return body
    return _with_affinity(body, [{"matchFields": [_node_name("NotIn", node) for node in nodes]}])


def _node_name(operator: str, node: str) -> Object:
    """A requirement on a field takes exactly one value."""
    return {"key": "metadata.name", "operator": operator, "values": [node]}


def _with_affinity(body: Object, terms: Sequence[Object]) -> Object:
    restricted = deepcopy(body)
    restricted["spec"]["template"]["spec"]["affinity"] = {
        "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
    }
    return restricted


def service(name: str, kind: str, **more: object) -> Object:
    """A Service of type `kind` in front of the test pods; `more` are further fields of its spec."""
    ports = [{"port": SERVICE_PORT, "targetPort": PORT}]
    spec = {"type": kind, "selector": {"app": APP}, "ports": ports, **more}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def load_balancer(pool: str, families: list[str]) -> Object:
    """A Service of type LoadBalancer that asks for an address of each of these IP families from a pool of MetalLB."""
    policy = "RequireDualStack" if len(families) > 1 else "SingleStack"
    body = service(f"pool-{pool}"[:63].rstrip("-"), "LoadBalancer", ipFamilies=families, ipFamilyPolicy=policy)
    return {**body, "metadata": {**body["metadata"], "annotations": {"metallb.io/address-pool": pool}}}


def ingress(host: str, controller: str) -> Object:
    """An Ingress that routes requests for a hostname to the test pods."""
    backend = {"service": {"name": CLUSTER_SERVICE, "port": {"number": SERVICE_PORT}}}
    rule = {"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    spec = {"ingressClassName": controller, "rules": [rule]}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": controller}, "spec": spec}


def certificate(issuer: str) -> Object:
    """A Certificate that a ClusterIssuer issues into a Secret."""
    spec = {
        "secretName": issuer,
        "dnsNames": [f"{APP}.example"],
        "issuerRef": {"kind": "ClusterIssuer", "name": issuer},
    }
    return {"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": {"name": issuer}, "spec": spec}


def secret() -> Object:
    """A test Secret, which is looked up in etcd to check encryption at rest."""
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET}, "stringData": {"text": SECRET_TEXT}}
