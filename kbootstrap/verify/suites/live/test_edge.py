"""Nothing gets around the load balancers: the test pods try it, and reach other nodes as any neighbor would."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Address

import pytest

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.edge import applications_of, closed_ports, published_addons, tells_pods_from_nodes
from kbootstrap.model.sections.addons import cluster_wide_controllers, enabled_addons
from kbootstrap.urls import url_host
from kbootstrap.verify.support import manifests
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.probes import Probe, ProbeResults, run_probes
from kbootstrap.verify.support.sandbox import NAMESPACES, Pod, Pods, Sandbox

REFUSED = "curl: (7)"
FORGED = "192.0.2.1"
HINT = "`kbootstrap up` closes this; see `kbootstrap manual publishing no-way-around-the-load-balancers`"


@pytest.fixture(scope="module")
def attempts(stage: Sandbox, pods: Pods, cluster: Cluster, hosts: HostGroup) -> ProbeResults:
    """The results of the requests from each node's test pod."""
    names = published_addons(cluster) if tells_pods_from_nodes(cluster.settings.network) else ()
    services = {
        one.name: stage.api.get(f"{NAMESPACES}/{one.addon.namespace}/services/{one.addon.name}")["spec"]["clusterIP"]
        for one in enabled_addons(cluster.settings.addons)
        if one.name in names
    }
    echoing = {name: services[name] for name in cluster_wide_controllers(cluster.settings.addons) if name in services}
    for name in echoing:
        stage.create({**manifests.ingress(f"edge.{stage.namespace}", name), "metadata": {"name": f"edge.{name}"}})
    probes = {
        node: [
            *_to_node_ports(cluster, cluster.host(node)),
            *_to_restricted_names(cluster, services, pod),
            *_with_forged_header(stage, echoing, pod),
        ]
        for node, pod in pods.ready.items()
    }
    return run_probes(hosts, probes, cluster.settings.timeouts, {node: pod.address for node, pod in pods.ready.items()})


def _to_node_ports(cluster: Cluster, node: Host) -> Iterator[Probe]:
    others = [peer for peer in cluster.peers(node) if peer.is_node]
    for target in (node, *others[:1]) if cluster.settings.has_kube_proxy else ():
        for address in cluster.node_addresses(target):
            for socket in (f"{url_host(str(address))}:{port}" for port in closed_ports(cluster)):
                yield Probe("closed-port", socket, f"http://{socket}/", REFUSED)


def _to_restricted_names(cluster: Cluster, services: Mapping[str, str], pod: Pod) -> Iterator[Probe]:
    for controller, address in services.items():
        for name, application in applications_of(cluster, controller).items():
            allowed = application.allowed_sources
            if allowed and not any(IPv4Address(pod.address) in cidr for cidr in allowed):
                host = application.server_names[0].replace("*", "kbootstrap-verify")
                yield Probe("restricted", name, f"http://{address}/", "Forbidden", host)


def _with_forged_header(stage: Sandbox, services: Mapping[str, str], pod: Pod) -> Iterator[Probe]:
    for name, address in services.items():
        probe = Probe("forged", name, f"http://{address}/header?key=X-Forwarded-For", pod.address)
        yield replace(probe, host=f"edge.{stage.namespace}", forbidden=FORGED, header=f"X-Forwarded-For: {FORGED}")


def _failures(attempts: ProbeResults, node: Host, kind: str) -> Mapping[str, str]:
    failures = attempts.failures(node.name, kind)
    if not any(probe.kind == kind for probe in attempts.probes[node.name]):
        pytest.skip("the inventory does not ask for it, or `kbootstrap status` says why the pod network cannot do it")
    return failures


def test_node_ports(attempts: ProbeResults, node: Host) -> None:
    """The NodePorts of applications refuse a pod, on its own node and on another."""
    assert _failures(attempts, node, "closed-port") == {}, HINT


def test_allowed_sources(attempts: ProbeResults, node: Host) -> None:
    """Traefik refuses a pod that an application's `allowed_sources` excludes."""
    assert _failures(attempts, node, "restricted") == {}, HINT


def test_forwarded_headers(attempts: ProbeResults, node: Host) -> None:
    """Traefik replaces a pod's X-Forwarded-For with the pod's address."""
    assert _failures(attempts, node, "forged") == {}, HINT
