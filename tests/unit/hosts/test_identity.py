"""Hosts without an identity file whose files the simulated clusters do not have."""

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import PurePosixPath

import pytest

from kbootstrap.components.endpoint import keepalived
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.inventory import INVENTORY_HOSTS
from kbootstrap.facts.system.paths import PathStat, PathState
from kbootstrap.hosts.identity import identify
from kbootstrap.pki import paths
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.inventories import CLUSTER

NOW = datetime.now(UTC)
OWN, OTHER = create_pki("a", NOW, 1), create_pki("a", NOW, 1)


def cas(pki):
    return {paths.CA_CERTIFICATE: pki.kubernetes.certificate, paths.ETCD_CA_CERTIFICATE: pki.etcd.certificate}


def kubeadm_node(name, pki):
    pair = issue_certificate(pki.kubernetes, CertificateSpec(f"system:node:{name}", client=True), NOW, 1)
    return {
        paths.CA_CERTIFICATE: pki.kubernetes.certificate,
        "/etc/kubernetes/kubelet.conf": b"apiVersion: v1\nclusters:\n- cluster: {}\n  name: default-cluster\n",
        "/var/lib/kubelet/pki/kubelet-client-current.pem": b"".join(pair),
    }


def facts(files):
    return Facts({PathState(PurePosixPath(path)): PathStat("file", content=text) for path, text in files.items()})


OTHER_LIST = {INVENTORY_HOSTS: b"192.0.2.1 (cp1)\n"}
WORKERS = {
    "bare": ({}, None),
    "kubeadm": (kubeadm_node("w1", OWN), None),
    "kubeadm, other CA": (kubeadm_node("w1", OTHER), "wrong-cluster"),
    "kubeadm, other node": (kubeadm_node("w2", OWN), "wrong-host"),
    "load balancer": (cas(OWN) | {keepalived.CONFIG: b"global_defs {\n  router_id lb1\n"}, "wrong-host"),
    "shared supplied CA": (cas(replace(OTHER, kubernetes=OWN.kubernetes)) | OTHER_LIST, "wrong-cluster"),
    "missed a new control plane": (cas(OWN) | OTHER_LIST, None),
}


@pytest.mark.parametrize(("files", "code"), WORKERS.values(), ids=WORKERS)
def test_a_worker_is_compared_with_the_control_plane(files, code):
    control_plane = {"cp1": facts(cas(OWN) | kubeadm_node("cp1", OWN))}
    found = identify(CLUSTER, control_plane | {"w1": facts(files)})
    assert {name: one.code for name, one in found.mismatches.items()} == ({"w1": code} if code else {})
    assert found.identity == identify(CLUSTER, control_plane).identity
