"""Pods: they run on every node and through a Deployment, and logs and exec work through the API."""

from collections.abc import Mapping

import pytest

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.verify.runner.session import SessionSpec
from kbootstrap.verify.support.sandbox import Pods, Sandbox, start_replica


def test_image(node: Host, spec: SessionSpec) -> None:
    """The node has the container image of the test pods."""
    assert spec.image_problems.get(node.name, "present") == "present", "test pods cannot run on the node without it"


def test_runs(pods: Pods, node: Host) -> None:
    """A pod runs on the node."""
    assert pods.problems.get(node.name, "ready") == "ready", f"on {node.name}: journalctl -u kubelet -u containerd"


def test_deployment(stage: Sandbox, pods: Pods, cluster: Cluster, spec: SessionSpec) -> None:
    """A Deployment gets a running pod."""
    if not pods.ready:
        pytest.skip("no node runs a pod; another test reports it")
    state = start_replica(stage, spec.image, [*pods.ready], cluster.settings.timeouts.scale)
    assert state == "ready", "on the control-plane hosts: journalctl -u kube-controller-manager -u kube-scheduler"


def test_logs(logs: Mapping[str, str], node: Host) -> None:
    """The API shows a pod's log."""
    assert "HTTP server" in _result_for(logs, node), "the log lacks its startup message"


def test_exec(executions: Mapping[str, str], node: Host) -> None:
    """Exec runs a command in a pod, which reaches the API by its DNS name."""
    assert _result_for(executions, node) == "exit code 0", "check kubelet, CoreDNS and kube-proxy"


def _result_for(results: Mapping[str, str], node: Host) -> str:
    if node.name not in results:
        pytest.skip("there is no pod on the node; another test reports it")
    return results[node.name]
