"""Ingress controller add-ons: a new application responds at its hostname, unless it needs what they lack."""

import pytest

from kbootstrap.facts.kubernetes.ingresses import NGINX_PREFIX
from kbootstrap.kube.client import ApiError
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import cluster_wide_controllers, ingress_controllers
from kbootstrap.verify.support import manifests
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.probes import Probe, ProbeResults, run_probes
from kbootstrap.verify.support.sandbox import Pods, Sandbox


@pytest.fixture(scope="module")
def published(stage: Sandbox, pods: Pods, cluster: Cluster, hosts: HostGroup) -> ProbeResults:
    """The results of probing an Ingress for each controller, from every node at its own NodePort.

    Controllers that serve only certain namespaces are omitted: they do not see the test namespace.
    """
    controllers = cluster_wide_controllers(cluster.settings.addons)
    for name in controllers:
        stage.create(manifests.ingress(stage.namespace, name))
    probes = {
        node.name: [
            Probe("ingress", name, f"http://{node.address}:{one.node_port}/hostname", manifests.APP, stage.namespace)
            for name, one in controllers.items()
        ]
        for node in cluster.nodes
    }
    return run_probes(hosts, probes, cluster.settings.timeouts)


def test_ingress(published: ProbeResults, node: Host) -> None:
    """Requests to the node's NodePort reach the pods of a new Ingress by hostname."""
    hint = "kubectl get pods --all-namespaces --selector=app.kubernetes.io/name=traefik"
    assert published.failures(node.name, "ingress") == {}, hint


def test_unguarded(stage: Sandbox, cluster: Cluster) -> None:
    """The API refuses an Ingress that asks for authentication which its controller would ignore."""
    admitted = [name for name in ingress_controllers(cluster.settings.addons) if _admits_unguarded(stage, name)]
    assert admitted == [], "`kbootstrap up` restores the admission policies"


def _admits_unguarded(stage: Sandbox, controller: str) -> bool:
    metadata = {"name": "unguarded", "annotations": {f"{NGINX_PREFIX}auth-type": "basic"}}
    body = {**manifests.ingress(stage.namespace, controller), "metadata": metadata}
    try:
        stage.api.create(f"{manifests.collection_path(stage.namespace, body)}?dryRun=All", body)
    except ApiError as error:
        if "denied" in error.message:  # by any admission policy or webhook
            return False
        raise
    return True
