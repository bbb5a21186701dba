"""NetworkPolicies are enforced between pods on the same node's bridge and between nodes, from their first packet."""

from collections.abc import Iterator, Mapping, Sequence

import pytest

from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import CILIUM
from kbootstrap.shell import Script, joined, sh
from kbootstrap.verify.runner.session import SessionSpec
from kbootstrap.verify.support import manifests, waiting
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.kube import Kube
from kbootstrap.verify.support.queries import max_time
from kbootstrap.verify.support.sandbox import NAMESPACES, PODS_SECONDS, Pod, Pods, Sandbox, wait_for_pods
from kbootstrap.waiting import poll, poll_until_empty

CLOSED, EARLY = "closed", "early"
PAUSE = 0.5


@pytest.fixture(scope="module")
def leaks(
    api: Kube, stage: Sandbox, pods: Pods, cluster: Cluster, hosts: HostGroup, spec: SessionSpec
) -> Mapping[str, Sequence[str]]:
    """The connections that succeeded although a policy forbids them, by source node."""
    scale = cluster.settings.timeouts.scale
    stage.create(manifests.isolation(EARLY))
    stage.create(manifests.isolation(CLOSED))
    stage.create(manifests.web(spec.image, CLOSED))
    closed = wait_for_pods(api, stage.namespace, [node.name for node in cluster.nodes], scale, app=CLOSED).ready
    testable = [node for node in pods.ready if node in closed and node in hosts.remotes]
    scripts = {
        node: joined((*_attempts(cluster, pods.ready, closed, (node, testable[number - 1])), sh(t"wait")))
        for number, node in enumerate(testable)
    }

    def attempt() -> Mapping[str, Sequence[str]]:
        return {node: output.splitlines() for node, output in hosts.run_each(scripts).items() if output.strip()}

    connected = poll_until_empty(attempt, waiting.POLICIES_SECONDS * scale, PAUSE)
    return {node: connected.get(node, ()) for node in scripts if node in hosts.remotes}


def _attempts(
    cluster: Cluster, free: Mapping[str, Pod], closed: Mapping[str, Pod], nodes: tuple[str, str]
) -> Iterator[Script]:
    """Yield commands that make the test pods on `nodes[0]` try what a NetworkPolicy forbids, and print any success."""
    here = nodes[0]
    for pod, others in ((free[here], closed), (closed[here], free)):
        for other in {others[node].name: others[node] for node in nodes}.values():
            for address in filter(None, (other.address, other.address6)):
                url = pod.dial_url(address, manifests.PORT)
                message = f"{pod.name} reached {other.name}{' over IPv6' if ':' in address else ''}"
                yield sh(t"{{ {CURL} {max_time(cluster)} '{url}' | grep -qF {other.name} && echo '{message}'; }} &")


def test_isolation(leaks: Mapping[str, Sequence[str]], node: Host) -> None:
    """Pods on the node can neither reach nor be reached by pods that a NetworkPolicy isolates."""
    if node.name not in leaks:
        pytest.skip("the host is unreachable, or not all of its pods are running; another test reports it")
    assert [*leaks[node.name]] == [], "on the nodes: journalctl -u kube-router, or the log of your network plugin"


@pytest.fixture(scope="module")
def phases(
    api: Kube, stage: Sandbox, pods: Pods, cluster: Cluster, spec: SessionSpec, leaks: Mapping[str, Sequence[str]]
) -> Mapping[str, str]:
    """The final phase of an isolated pod that has tried to connect at its start, by node. Its policy is in force."""
    if cluster.settings.network.cni not in ("flannel", CILIUM):
        pytest.skip("that depends on your own pod network")
    for node in leaks:
        stage.create(manifests.first_packet(spec.image, EARLY, node, pods.ready[node].address))

    def read() -> Mapping[str, str]:
        items = api.items(f"{NAMESPACES}/{stage.namespace}/pods", labelSelector=f"app={EARLY}")
        return {item["spec"]["nodeName"]: item["status"]["phase"] for item in items}

    seconds = PODS_SECONDS * cluster.settings.timeouts.scale
    return poll(read, seconds, PAUSE, until=lambda found: {*found.values()} <= {"Failed", "Succeeded"})


@pytest.mark.usefixtures("closed_by_up")
def test_first_packet(phases: Mapping[str, str], node: Host) -> None:
    """A NetworkPolicy isolates a new pod on the node from its first packet."""
    if node.name not in phases:
        pytest.skip("the host is unreachable, or not all of its pods are running; another test reports it")
    outcome = {"Failed": "isolated", "Succeeded": "it got through"}.get(phases[node.name], "it has not ended")
    assert outcome == "isolated", "`kbootstrap up` installs the gate; on the node: journalctl -u kube-router"
