"""Tenant network isolation: a pod under a tenant's NetworkPolicy tries to reach add-ons and other tenants."""

import json
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor

import pytest

from kbootstrap.components.cluster.tenants import NAME
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import PART_OF, enabled_addons
from kbootstrap.model.sections.tenants import LABEL
from kbootstrap.verify.runner.session import SessionSpec
from kbootstrap.verify.support import manifests, waiting
from kbootstrap.verify.support.kube import Kube, Object, is_ready
from kbootstrap.verify.support.sandbox import Sandbox, wait_for_pods
from kbootstrap.waiting import poll_until_empty

APP = "tenant"
CONNECT_SECONDS = 2
PUBLIC_PORTS = ("http", "https")
"""The names of an ingress controller's ports that any pod may reach."""
POLICIES = "/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies"
API = "kubernetes.default.svc:443"


def test_pods(api: Kube, stage: Sandbox, cluster: Cluster, spec: SessionSpec) -> None:
    """A tenant's pod reaches DNS and the API, but no add-on and no other tenant."""
    policy = manifests.isolation(APP)
    egress = {**policy["spec"], "policyTypes": ["Egress"], "egress": list(_egress(api, cluster).values())}
    stage.create({**policy, "spec": egress})
    stage.create(manifests.web(spec.image, APP))
    scale = cluster.settings.timeouts.scale
    pods = wait_for_pods(api, stage.namespace, [node.name for node in cluster.nodes], scale, app=APP).ready
    if not pods:
        pytest.skip("no pod is running; another test reports it")
    pod, closed = next(iter(pods.values())).name, dict(_closed(api, cluster))

    def connects(address: str) -> bool:
        command = ("/agnhost", "connect", f"--timeout={cluster.settings.timeouts.scaled(CONNECT_SECONDS)}s", address)
        return api.run(stage.namespace, pod, command).startswith("exit code 0")

    def wrong() -> list[str]:
        with ThreadPoolExecutor(4) as pool:
            connected = [
                f"reaches {what}" for what, ok in zip(closed, pool.map(connects, closed.values()), strict=True) if ok
            ]
        return connected if connects(API) else [f"does not reach {API}"]

    found = poll_until_empty(wrong, waiting.POLICIES_SECONDS * scale, waiting.INTERVAL)
    assert found == [], "`kbootstrap up` restores the NetworkPolicies; on the nodes: journalctl -u kube-router"


def _egress(api: Kube, cluster: Cluster) -> dict[str, Object]:
    """Return the distinct egress rules of all tenants' NetworkPolicies, without each tenant's access to itself.

    The test pod runs elsewhere under a copy of these rules: in a tenant's namespace it would count against the quota.
    """
    found = {}
    for name, tenant in cluster.settings.tenants.items():
        itself = {"namespaceSelector": {"matchLabels": {LABEL: name}}}
        for namespace in tenant.namespaces:
            for rule in api.get(f"{POLICIES.format(namespace)}/{NAME}")["spec"].get("egress", ()):
                peers = [peer for peer in rule.get("to", ()) if peer != itself]
                if peers or not rule.get("to"):
                    found[json.dumps([peers, rule.get("ports")])] = {**rule, "to": peers}
    return found


def _closed(api: Kube, cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield (name, address) pairs that a tenant must not reach: the ports of add-ons, and one pod of each tenant."""
    for one in enabled_addons(cluster.settings.addons):
        pods = api.items(f"/api/v1/namespaces/{one.addon.namespace}/pods", labelSelector=f"{PART_OF}={one.name}")
        for pod in filter(is_ready, pods):
            ports = {key: at for key, at in _ports(pod).items() if not (one.addon.ingress and key in PUBLIC_PORTS)}
            yield from ((f"{one.name}, port {at.rpartition(':')[2]}", at) for at in list(ports.values())[:4])
    for name, tenant in cluster.settings.tenants.items():
        pods = api.items(f"/api/v1/namespaces/{next(iter(tenant.namespaces))}/pods", limit="20")
        addresses = (at for pod in filter(is_ready, pods) for at in _ports(pod).values())
        yield from ((f"the tenant {name}", at) for at in list(addresses)[:1])


def _ports(pod: Object) -> Mapping[str, str]:
    """The addresses of a pod's TCP ports, by their names; none for a pod in the host's network."""
    containers = () if pod["spec"].get("hostNetwork") else pod["spec"]["containers"]
    ports = (port for one in containers for port in one.get("ports", ()) if port.get("protocol", "TCP") == "TCP")
    return {port.get("name", ""): f"{pod['status']['podIP']}:{port['containerPort']}" for port in ports}
