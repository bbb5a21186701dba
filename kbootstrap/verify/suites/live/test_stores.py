"""The stores of metrics and logs, as a client without the credential sees them: from a pod, and from their nodes."""

import json
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest

from kbootstrap.components import store_auth
from kbootstrap.components.monitoring import metrics
from kbootstrap.grouping import grouped
from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference.ports import NODE_EXPORTER
from kbootstrap.model.sections.addons import PART_OF
from kbootstrap.shell import joined, sh
from kbootstrap.verify.support import manifests
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.kube import Kube, is_ready
from kbootstrap.verify.support.queries import RESPONSE_SECONDS
from kbootstrap.verify.support.sandbox import Pods, Sandbox

PATH = "metrics"
"""What each of the servers has."""
UNDECLARED_PORTS = (8081, 8880)
"""Those of kube-state-metrics' telemetry, and of the built-in rules' vmalert."""
GOSSIP_PORT = 9094
PODS_PER_WORKLOAD = 3

REFUSAL = "missing 'Authorization' request header"
"""The body of an auth proxy's response: the test pod does not report the status."""
NOT_LISTENING = "000 7"
REFUSALS = {"http": ("401 0", NOT_LISTENING), "https": ("000 55", "000 56", NOT_LISTENING)}
"""curl's status and exit code. With TLS 1.3, a server ends the connection after the handshake if it wants a client
certificate."""
HINT = "`kbootstrap up` closes them; with a bundle, that must have the image vmauth"


class Listener(NamedTuple):
    """A port of an add-on's pod, or of a host."""

    name: str
    node: str
    address: str
    port: int
    scheme: str = "http"

    def __str__(self) -> str:
        return f"{self.name}, port {self.port}"


@pytest.fixture
def listeners(api: Kube, cluster: Cluster) -> Sequence[Listener]:
    """The ports on which the stores' pods may listen."""
    return [listener for addon in store_auth.enabled_stores(cluster) for listener in _listeners(api, addon)]


def _listeners(api: Kube, addon: str) -> Iterator[Listener]:
    pods = [*filter(is_ready, api.items(f"/api/v1/namespaces/{addon}/pods", labelSelector=f"{PART_OF}={addon}"))]
    assert pods, f"no pod of {addon} is ready, so none can be tested"
    for workload, replicas in grouped(pods, lambda pod: pod["metadata"]["labels"]["app.kubernetes.io/name"]).items():
        for pod in replicas[:PODS_PER_WORKLOAD]:
            where = (f"{addon}/{pod['metadata']['name']}", pod["spec"]["nodeName"], pod["status"]["podIP"])
            declared = (port["containerPort"] for one in pod["spec"]["containers"] for port in one.get("ports", ()))
            yield from (Listener(*where, port) for port in sorted({*declared, *UNDECLARED_PORTS}))
            if workload == metrics.ADDON:
                yield Listener(*where, GOSSIP_PORT, "https")


def test_closed_to_pods(api: Kube, stage: Sandbox, pods: Pods, listeners: Sequence[Listener]) -> None:
    """An ordinary pod gets no data from any port of the stores' pods."""
    if not pods.ready:
        pytest.skip("no pod is running; another test reports it")
    pod = next(iter(pods.ready.values()))

    def responses(address: str, port: int, request: str = PATH) -> list[str]:
        query = pod.dial_url(address, port, request).partition("?")[2]
        path = f"/api/v1/namespaces/{stage.namespace}/pods/{pod.name}:{manifests.PORT}/proxy/dial?{query}"
        return list(json.loads(api.text(path)).get("responses", ()))

    assert responses(pod.address, manifests.PORT, "hostname") == [pod.name], "the test pod cannot send requests"
    with ThreadPoolExecutor(4) as pool:
        found = zip(listeners, pool.map(lambda one: responses(one.address, one.port), listeners), strict=True)
        opened = [str(listener) for listener, bodies in found if any(REFUSAL not in body for body in bodies)]
    assert opened == [], HINT


def test_closed_to_local_users(cluster: Cluster, hosts: HostGroup, listeners: Sequence[Listener]) -> None:
    """A process in a node's network, which no NetworkPolicy stops, gets no data from the stores or node_exporter."""
    monitored = cluster.hosts if metrics.ADDON in store_auth.enabled_stores(cluster) else ()
    exporters = (Listener(host.name, host.name, "127.0.0.1", NODE_EXPORTER) for host in monitored)
    by_node = grouped((one for one in (*listeners, *exporters) if one.node in hosts.remotes), lambda one: one.node)
    curl = sh(t"{CURL} --insecure --max-time {cluster.settings.timeouts.scaled(RESPONSE_SECONDS)} --output /dev/null")
    scripts = {
        node: joined(
            sh(t"{curl} --write-out '%{{http_code}}' {one.scheme}://{one.address}:{one.port}/{PATH}; echo \" $?\"")
            for one in own
        )
        for node, own in by_node.items()
    }
    opened = {
        str(listener): f"status and exit code of curl: {result}"
        for node, output in hosts.run_each(scripts).items()
        for listener, result in zip(by_node[node], output.splitlines(), strict=True)
        if result not in REFUSALS[listener.scheme]
    }
    assert opened == {}, HINT
