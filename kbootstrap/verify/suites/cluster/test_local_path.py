"""The add-on local-path: its StorageClass and the directory of its volumes."""

import pytest

from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.kube import Kube

CLASSES = "/apis/storage.k8s.io/v1/storageclasses"
IS_DEFAULT = "storageclass.kubernetes.io/is-default-class"


def test_default_class(api: Kube, cluster: Cluster) -> None:
    """local-path is the only default StorageClass; with two defaults, claims use the newer one."""
    if not getattr(cluster.settings.addons, "local-path").default_class:
        pytest.skip("the inventory has default_class: false")
    marked = [
        item["metadata"]["name"]
        for item in api.items(CLASSES)
        if item["metadata"].get("annotations", {}).get(IS_DEFAULT) == "true"
    ]
    assert marked == ["local-path"], "kubectl get storageclass; keep only one default, or set default_class: false"


def test_shared_folder(hosts: HostGroup, cluster: Cluster) -> None:
    """A shared directory is on the same file system on all nodes, not on their own disks."""
    settings = getattr(cluster.settings.addons, "local-path")
    if not settings.shared:
        pytest.skip("each node has its own volumes")
    command = sh(t"findmnt --noheadings --output SOURCE,TARGET --target {settings.path} || echo none /")
    found = hosts.run(command, [node.name for node in cluster.nodes])
    sources = {name: output.split()[0] for name, output in found.items() if output.split()[1:] != ["/"]}
    unmounted = {name: output for name, output in found.items() if name not in sources}
    assert unmounted == {}, f"nothing is mounted at {settings.path} on these nodes"
    assert len(set(sources.values())) == 1, f"several file systems: {sources}"
