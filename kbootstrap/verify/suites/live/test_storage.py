"""StorageClasses of add-ons: pods get new volumes on every node, and write to them; local users cannot."""

from collections.abc import Mapping

import pytest

from kbootstrap.model.cluster import Cluster, Host, volumes_dir
from kbootstrap.model.sections.addons import storage_classes
from kbootstrap.shell import quote, sh
from kbootstrap.verify.runner.session import SessionSpec
from kbootstrap.verify.support import manifests
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.kube import Kube
from kbootstrap.verify.support.sandbox import Pods, Sandbox, wait_for_pods

STRANGER = sh(t"setpriv --reuid=65533 --regid=65533 --clear-groups")
"""Runs a command as a user that owns nothing. NFS with root squash gives the directory to 65534."""


@pytest.fixture(scope="module")
def writers(api: Kube, stage: Sandbox, cluster: Cluster, spec: SessionSpec) -> Mapping[str, Pods]:
    """The pods that could write to a new volume, by StorageClass."""
    classes = storage_classes(cluster.settings.addons)
    for name in classes:
        stage.create(manifests.writers(spec.image, name))
    nodes, scale = [node.name for node in cluster.nodes], cluster.settings.timeouts.scale
    return {name: wait_for_pods(api, stage.namespace, nodes, scale, app=name) for name in classes}


def test_volumes(writers: Mapping[str, Pods], node: Host) -> None:
    """A pod on the node writes to a new volume of each StorageClass."""
    problems = {name: pods.problems[node.name] for name, pods in writers.items() if node.name in pods.problems}
    assert problems == {}, "kubectl -n local-path-storage logs deployment/local-path-provisioner"


@pytest.fixture(scope="module")
def entered(writers: Mapping[str, Pods], cluster: Cluster, hosts: HostGroup) -> Mapping[str, str]:
    """Whether an unprivileged user can enter the directory of the volumes, by node. It exists once they are written."""
    attempt = sh(t"if cd {volumes_dir(cluster)} 2>/dev/null; then echo open; else echo closed; fi")
    return hosts.run(sh(t"{STRANGER} sh -c {quote(attempt)}"), [node.name for node in cluster.nodes])


@pytest.mark.usefixtures("closed_by_up")
def test_closed(entered: Mapping[str, str], node: Host) -> None:
    """An unprivileged user of the node cannot reach the volumes."""
    if node.name not in entered:
        pytest.skip("the host is unreachable; another test reports it")
    assert entered[node.name] == "closed", "`kbootstrap status` says how to close the directory"
