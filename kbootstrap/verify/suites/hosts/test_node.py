"""The node components: container runtime, kubelet, kube-proxy and pod network."""

import json
from ipaddress import IPv4Network
from typing import Any

import pytest
from testinfra.host import Host as Remote

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.shell import joined, sh
from kbootstrap.verify.support.parsers import is_loopback
from kbootstrap.verify.support.queries import status_code

RUNTIME_SECONDS = 10
"""Timeout for crictl, before the inventory's timeout scale: it queries containerd, which queries its CNI plugins."""


def test_runtime(host: Remote, cluster: Cluster) -> None:
    """containerd can run pods, and has a network for them."""
    info = host.run(sh(t"/usr/local/bin/crictl --timeout={cluster.settings.timeouts.scaled(RUNTIME_SECONDS)}s info"))
    assert info.succeeded, "on the host: journalctl -u containerd"
    conditions = {item["type"]: item for item in json.loads(info.stdout)["status"]["conditions"]}
    ready = {name: _condition(conditions.get(name)) for name in ("RuntimeReady", "NetworkReady")}
    assert ready == {"RuntimeReady": "yes", "NetworkReady": "yes"}, "the runtime is not ready"


def test_kubelet(host: Remote, cluster: Cluster) -> None:
    """kubelet is healthy."""
    code = host.run(sh(t"{status_code(cluster)} http://127.0.0.1:10248/healthz")).stdout
    assert code == "200", "on the host: journalctl -u kubelet"


def test_kubelet_refuses_strangers(host: Remote, subject: Host, cluster: Cluster) -> None:
    """kubelet rejects anonymous requests."""
    paths = ("/pods", "/metrics", "/configz", "/logs/")
    probes = joined(
        sh(t"{status_code(cluster)} --insecure https://{subject.address}:10250{path}; echo") for path in paths
    )
    codes = dict(zip(paths, host.run(probes).stdout.split(), strict=True))
    assert codes == dict.fromkeys(paths, "401"), "anonymous requests are allowed, or kubelet does not respond"


def test_kube_proxy(host: Remote, cluster: Cluster) -> None:
    """kube-proxy has its rules in place."""
    if not cluster.settings.has_kube_proxy:
        pytest.skip("the pod network replaces kube-proxy")
    code = host.run(sh(t"{status_code(cluster)} http://127.0.0.1:10256/healthz")).stdout
    assert code == "200", "on the host: journalctl -u kube-proxy"


def test_name_servers(host: Remote, subject: Host, cluster: Cluster) -> None:
    """Pods are configured with a name server that they can reach."""
    path = cluster.settings_for(subject).kubelet.config.get("resolvConf", "/etc/kubernetes/resolv.conf")
    lines = [line.split() for line in host.file(path).content_string.splitlines()]
    servers = [words[1] for words in lines if words[:1] == ["nameserver"] and len(words) > 1]
    unusable = [] if any(not is_loopback(server) for server in servers) else servers or ["no server"]
    assert unusable == [], f"{path} has no usable name server; `kbootstrap up` writes it"


def test_pod_network(host: Remote, cluster: Cluster) -> None:
    """The host has a pod CIDR."""
    if cluster.settings.network.cni != "flannel":
        pytest.skip("the pod network is not flannel")
    written = host.file("/run/flannel/subnet.env").content_string
    subnet = next((line.partition("=")[2] for line in written.splitlines() if line.startswith("FLANNEL_SUBNET=")), "")
    assert subnet != "", "flannel has no CIDR for this host; on the host: journalctl -u flanneld"
    network = cluster.settings.network
    inside = any(IPv4Network(subnet, strict=False).subnet_of(cidr) for cidr in (network.pods, *network.former_pods))
    assert inside, f"{subnet} is outside of {network.pods}"
    assert host.file("/etc/cni/net.d/10-flannel.conflist").is_file, "flannel's CNI configuration is missing"


def _condition(condition: dict[str, Any] | None) -> str:
    if condition is None:
        return "unknown"
    return "yes" if condition["status"] else str(condition.get("message") or "no")
