"""Fixtures for the live checks: the namespace, its pods, and one round of probes from every node to its peers."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

import pytest

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import CILIUM
from kbootstrap.urls import url_host
from kbootstrap.verify.runner.session import SessionSpec
from kbootstrap.verify.support import dns, manifests
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.kube import Kube, Object, is_ready
from kbootstrap.verify.support.probes import Probe, ProbeResults, run_probes
from kbootstrap.verify.support.queries import RESPONSE_SECONDS
from kbootstrap.verify.support.sandbox import (
    Pod,
    Pods,
    Sandbox,
    query_pods,
    scale_for_nodes,
    temporary_namespace,
    wait_for_pods,
)

PORT = manifests.PORT


@pytest.fixture(scope="session")
def stage(api: Kube, cluster: Cluster, spec: SessionSpec) -> Iterator[Sandbox]:
    """The temporary namespace of the live checks, with its pods and Services; always deleted when they end."""
    scale = scale_for_nodes(cluster.settings.timeouts.scale, len(cluster.nodes))
    with temporary_namespace(api, spec.image, [node.name for node in cluster.nodes], scale) as stage:
        yield stage


@pytest.fixture(scope="session")
def pods(api: Kube, stage: Sandbox, cluster: Cluster) -> Pods:
    """The test pods, one per node, after waiting for them to become ready."""
    nodes = [node.name for node in cluster.nodes]
    return wait_for_pods(api, stage.namespace, nodes, cluster.settings.timeouts.scale)


@pytest.fixture(scope="session")
def closed_by_up(spec: SessionSpec) -> None:
    """Skip a test at the end of an operation: what it tries stays open in an earlier release's cluster until `up`."""
    if spec.ends_run:
        pytest.skip("only `kbootstrap verify` tests this")


@pytest.fixture(scope="session")
def logs(api: Kube, stage: Sandbox, pods: Pods) -> Mapping[str, str]:
    """The log of each test pod, by node."""
    return query_pods(pods, lambda pod: api.text(f"/api/v1/namespaces/{stage.namespace}/pods/{pod.name}/log"))


@pytest.fixture(scope="session")
def executions(api: Kube, stage: Sandbox, cluster: Cluster, pods: Pods) -> Mapping[str, str]:
    """The result of connecting to the API by its DNS name from each pod, by node."""
    limit = f"--timeout={cluster.settings.timeouts.scaled(RESPONSE_SECONDS)}s"
    find = ("/agnhost", "connect", limit, "kubernetes.default.svc:443")
    return query_pods(pods, lambda pod: api.run(stage.namespace, pod.name, find))


@pytest.fixture(scope="session")
def probe_results(cluster: Cluster, stage: Sandbox, pods: Pods, hosts: HostGroup) -> ProbeResults:
    """The results of the network probes (pods, Services, DNS, NodePorts), sent from all nodes in parallel."""
    nodes = [cluster.host(name) for name in hosts.remotes if name in pods.ready]
    probes = {node.name: _probes(cluster, stage, pods.ready, node, family=0) for node in nodes}
    if cluster.settings.network.is_dual_stack:
        stage6, pods6 = stage.in_ipv6(), {name: pod.in_ipv6() for name, pod in pods.ready.items()}
        for node in nodes:
            more = _probes(cluster, stage6, pods6, node, family=1)
            probes[node.name] += [replace(probe, target=f"{probe.target}, IPv6") for probe in more]
    return run_probes(hosts, probes, cluster.settings.timeouts)


@pytest.fixture(scope="session")
def outside(api: Kube, cluster: Cluster, hosts: HostGroup, spec: SessionSpec) -> Mapping[str, str]:
    """Whether each CoreDNS pod resolves the external names that its host does; omits pods whose host resolves none."""
    items = api.items("/api/v1/namespaces/kube-system/pods", labelSelector="k8s-app=kube-dns")
    pods = {item["spec"]["nodeName"]: item for item in items if is_ready(item)}
    timeouts = cluster.settings.timeouts
    registry = spec.image.partition("/")[0]
    known = {
        node: dns.resolved_names(text)
        for node, text in hosts.run(dns.lookup_script([registry], timeouts), pods).items()
    }
    scripts = {
        node: dns.query_script(pods[node]["status"]["podIP"], _dns_port(pods[node]), found, timeouts)
        for node, found in known.items()
        if found
    }
    outputs = hosts.run_each(scripts) if scripts else {}
    return {f"{pods[node]['metadata']['name']} on {node}": dns.query_result(output) for node, output in outputs.items()}


def _dns_port(pod: Object) -> int:
    ports = (port for container in pod["spec"]["containers"] for port in container.get("ports", ()))
    return next(int(port["containerPort"]) for port in ports if port.get("name") == "dns")


def _probes(cluster: Cluster, stage: Sandbox, ready: Mapping[str, Pod], host: Host, family: int) -> list[Probe]:
    """Return the network probes for one node: requests that the host sends itself, and that its test pod sends.

    `family` is 0 for IPv4 and 1 for IPv6: the index into a host's addresses.
    """
    own, endpoint = ready[host.name], cluster.settings.endpoint
    pods = {other.name: ready[other.name] for other in (host, *cluster.peers(host)) if other.name in ready}
    service = f"{stage.service}.{stage.namespace}"
    port, any_pod = manifests.SERVICE_PORT, f"{manifests.APP}-"
    vip = (endpoint.vip, endpoint.vip6)[family] if endpoint.mode == "vip" else None
    nodes = {name: str(cluster.host(name).addresses[family]) for name in pods}
    addresses = nodes | ({"the VIP": str(vip)} if vip else {})
    full = f"{service}.svc.{cluster.settings.network.domain}"
    cni = cluster.settings.network.cni
    return [
        *(Probe("pod-to-pod", node, own.dial_url(pod.address, PORT), pod.name) for node, pod in pods.items()),
        Probe("pod-to-service", service, own.dial_url(stage.cluster_ip, port), any_pod),
        Probe("pod-dns", service, own.dial_url(service, port), any_pod),
        Probe("pod-dns", full, own.dial_url(f"{full}.", port), any_pod),
        *(Probe("host-to-pod", node, _url(pod.address, PORT), pod.name) for node, pod in pods.items()),
        Probe("host-to-service", service, _url(stage.cluster_ip, port), any_pod),
        *(
            Probe("node-port", f"{name} ({address})", _url(address, stage.node_port), any_pod)
            for name, address in addresses.items()
        ),
        *(_host_port_probes(stage, own, nodes[host.name]) if cni in ("flannel", CILIUM) else ()),
        # Cilium does not masquerade traffic to nodes, and the test has no server outside of the cluster.
        *(_egress_probes(stage, own, host.name, nodes) if cni == "flannel" else ()),
    ]


def _host_port_probes(stage: Sandbox, own: Pod, address: str) -> Iterator[Probe]:
    if stage.host_port is not None:
        yield Probe("host-port", str(stage.host_port), _url(address, stage.host_port), own.name)


def _egress_probes(stage: Sandbox, own: Pod, node: str, nodes: Mapping[str, str]) -> Iterator[Probe]:
    """Yield a probe of the pod's egress: another node must see the node's address, not the pod's."""
    for name in [name for name in nodes if name != node][:1]:
        url = own.dial_url(nodes[name], stage.egress_port, "clientip")
        yield Probe("egress", name, url, '"responses"', forbidden=f'"{url_host(own.address)}:')


def _url(address: str, port: int) -> str:
    return f"http://{url_host(address)}:{port}/hostname"
