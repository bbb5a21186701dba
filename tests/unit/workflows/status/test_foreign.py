"""The weak points of a cluster that kubeadm manages, and advice that works there."""

from dataclasses import replace

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.certificates import CertificateFiles
from kbootstrap.facts.installed.etcd import EtcdStatus
from kbootstrap.facts.installed.health import Health, HealthResult
from kbootstrap.facts.kubernetes.nodes import ApiState, Replicas
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.units import NO_UNIT, UnitState
from kbootstrap.layouts.kubeadm import ClusterKey, DaemonProcess
from kbootstrap.model.cluster import Role
from kbootstrap.model.sections.settings import Endpoint, Settings
from kbootstrap.pki.encryption import ensure_key
from kbootstrap.workflows.hosts.gather import ReadFailure
from kbootstrap.workflows.status.diagnosis import diagnose
from kbootstrap.workflows.status.foreign import Addresses, NetworkDaemonSets
from kbootstrap.workflows.status.foreign_diagnosis import weak_points
from kbootstrap.workflows.status.status import all_facts, build_full_status
from tests.unit.workflows.looks import cluster
from tests.unit.workflows.status.test_status import NOW, RUNNING, certificate, good, member, node, view

CLUSTER = cluster(Settings(endpoint=Endpoint(address="api.example.com"), managed_by="kubeadm"))
HEALTHY = {
    DaemonProcess: RUNNING,
    Succeeds: False,
    NetworkDaemonSets: {"kube-system/kube-proxy": Replicas(4, 4)},
    ClusterKey: ensure_key().content,
    Addresses: frozenset({"192.0.2.200"}),
}


def status(changed, of=CLUSTER, unreachable=()):
    values = HEALTHY | changed
    seen = {
        host.name: Facts(
            {one: values[type(one)] if type(one) in values else good(host, one) for one in all_facts(of, host)}
        )
        for host in of.hosts
        if host.name not in unreachable
    }
    return build_full_status(of, seen, dict.fromkeys(unreachable, ReadFailure("no route", "look")), NOW)


def weak(changed, of=CLUSTER):
    return [f"{one.where}: {one.what}" for one in weak_points(status(changed, of), of.settings)]


def test_a_sound_cluster_lacks_only_backups():
    assert diagnose(status({}), CLUSTER.settings) == []
    assert weak({}) == ["backups: kbootstrap takes none"]


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({CertificateFiles: certificate("admin.conf", days=80)}, "admin.conf is valid until 2027-02-09"),
        ({Addresses: frozenset({str(CLUSTER.host("cp2").address)})}, "without cp2, the API is down"),
        ({ClusterKey: ensure_key().with_encryption(encrypt=False).content}, "unencrypted by cp1, cp2, cp3"),
        ({ApiState: view(node("w1", version="1.35.2"))}, "nodes run 1.35.2"),
        ({Succeeds: True}, "adoption: it has begun"),
    ],
)
def test_a_weak_point_is_no_problem(changed, expected):
    [found] = set(weak(changed)) - set(weak({}))
    assert expected in found
    assert [one for one in diagnose(status(changed), CLUSTER.settings) if "runs Kubernetes" not in one.what] == []


def test_an_unreadable_encryption_file_is_not_taken_for_none():
    assert weak({ClusterKey: b""}) == weak({})


@pytest.mark.parametrize(("count", "expected"), [(1, "it has one member"), (2, "2 members tolerate the loss of 0")])
def test_too_few_members(count, expected):
    hosts = (replace(host, roles=host.roles - {Role.ETCD}) for host in CLUSTER.hosts[count:])
    assert expected in weak({}, replace(CLUSTER, hosts=(*CLUSTER.hosts[:count], *hosts)))[-1]


@pytest.mark.parametrize(
    ("changed", "what", "advice"),
    [
        ({DaemonProcess: NO_UNIT}, "kube-scheduler", "/etc/kubernetes/manifests"),
        ({UnitState: NO_UNIT}, "kubelet", "systemctl start kubelet"),
        ({EtcdStatus: None}, "nothing can be written", "docs/how-to/kubeadm.md"),
        ({EtcdStatus: member("cp1", alarms=("alarm:NOSPACE",))}, "NOSPACE", "etcd defrag --compact"),
        ({Health: HealthResult(0, 0)}, "API endpoint", "load balancer"),
        ({CertificateFiles: certificate("admin.conf", days=-1)}, "has expired", "kubeadm certs renew all"),
        ({NetworkDaemonSets: {"kube-flannel/flannel": Replicas(4, 3)}}, "3 of 4 pods", "-n kube-flannel"),
        ({ApiState: replace(view(node("w9")), dns=Replicas(2, 0))}, "not in the inventory", "update `hosts`"),
    ],
)
def test_advice_needs_no_command_that_is_refused(changed, what, advice):
    found = diagnose(status(changed, unreachable=("cp3",)), CLUSTER.settings)
    assert any(what in one.what and advice in one.advice for one in found), found
    refused = ("kbootstrap up", "kbootstrap node", "kbootstrap recover", "kbootstrap certs renew", "keepalived")
    assert [one for one in found if any(command in one.advice for command in refused)] == []
