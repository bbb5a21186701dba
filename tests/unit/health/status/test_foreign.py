"""The weak points of a cluster that kubeadm manages, and advice that works there."""

from dataclasses import replace
from pathlib import PurePosixPath

import pytest

from kbootstrap.facts.installed.certificates import CertificateFiles
from kbootstrap.facts.installed.etcd import EtcdStatus
from kbootstrap.facts.installed.health import Health, HealthResult
from kbootstrap.facts.kubernetes.dns import LabeledDns
from kbootstrap.facts.kubernetes.nodes import ApiState, Replicas
from kbootstrap.facts.network.dns import ClusterDns, DnsResponse
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.facts.system.units import NO_UNIT, UnitState
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.rules.weak_points import weak_points
from kbootstrap.health.status.foreign import Addresses, NetworkDaemonSets
from kbootstrap.layouts.daemon_config import ConfiguredDaemon
from kbootstrap.layouts.kubeadm import ClusterKey, DaemonProcess
from kbootstrap.model.cluster import Role
from kbootstrap.model.sections.settings import Network
from kbootstrap.pki.encryption import ensure_key
from tests.support.preflight_facts import cluster
from tests.support.responses import NO_RESPONSE, listing
from tests.support.status.basic import certificate, member, node, view
from tests.support.status.basic import status as own_status
from tests.support.status.foreign import CLUSTER, DAEMON, DNS, status


def weak(changed, of=CLUSTER):
    return [f"{one.where}: {one.message}" for one in weak_points(status(changed, of), of.settings)]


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
    assert [one for one in diagnose(status(changed), CLUSTER.settings) if "runs Kubernetes" not in one.message] == []


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({ConfiguredDaemon("etcd"): None}, "etcd: there is no valid manifest"),
        ({ConfiguredDaemon("etcd"): replace(DAEMON, version="3.4.9")}, "older than 3.5"),
        ({PathState(PurePosixPath("/key")): ABSENT}, "/key is missing"),
    ],
)
def test_what_a_restore_would_refuse_is_a_weak_point(changed, expected):
    [found] = (one for one in weak_points(status({}, cp2=changed), CLUSTER.settings) if one.code == "restore-blocked")
    assert found.where == "cp2" and expected in found.message


def test_each_broken_rule_for_new_clusters_is_one_weak_point():
    network = Network(cni="none", pods=f"{CLUSTER.hosts[0].address.exploded.rsplit('.', 2)[0]}.0.0/16")
    flawed = replace(CLUSTER, settings=CLUSTER.settings.model_copy(update={"network": network}))
    [_, flaw] = weak({}, flawed)
    assert flaw.endswith(f"is inside network.pods {network.pods} (and 3 more)")
    assert diagnose(status({}, flawed), flawed.settings) == []


def test_kubeadms_kube_proxy_is_a_problem_only_after_the_adoption():
    api = replace(view(), has_kube_proxy_pods=True)
    assert diagnose(status({ApiState: api}), CLUSTER.settings) == []
    [problem] = diagnose(replace(own_status(), api=api), cluster().settings)
    assert (problem.code, problem.commands) == ("kube-proxy-duplicate", (("up",),))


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
        (
            {EtcdStatus: None, DaemonProcess: NO_UNIT, Health: HealthResult(0, 0)},
            "nothing can be written",
            "kbootstrap recover --without cp3",
        ),
        ({EtcdStatus: member("cp1", alarms=("alarm:NOSPACE",))}, "NOSPACE", "etcd defrag --compact"),
        ({Health: HealthResult(0, 0)}, "API endpoint", "load balancer"),
        ({CertificateFiles: certificate("admin.conf", days=-1)}, "has expired", "kubeadm certs renew all"),
        ({NetworkDaemonSets: {"kube-flannel/flannel": Replicas(4, 3)}}, "3 of 4 pods", "-n kube-flannel"),
        ({NetworkDaemonSets: None}, "state of the pod network is unknown", "kubectl get daemonsets"),
        ({ApiState: replace(view(node("w9")), dns=Replicas(2, 0))}, "not in the inventory", "update `hosts`"),
    ],
)
def test_advice_needs_no_command_that_is_refused(changed, what, advice):
    found = diagnose(status(changed, unreachable=("cp3",)), CLUSTER.settings)
    assert any(what in one.message and advice in str(one.hint) for one in found), found
    refused = ("kbootstrap up", "kbootstrap node", "kbootstrap certs renew", "keepalived")
    assert [one for one in found if any(command in str(one.hint) for command in refused)] == []


@pytest.mark.parametrize(
    ("response", "what", "advice"),
    [
        (DnsResponse("host", "10.233.64.2", "cp1", None), "cannot reach the CoreDNS pods on cp1", "pod network's"),
        (DnsResponse("host", "10.233.0.3", None, None), "10.233.0.3 does not respond", "this node's kube-proxy"),
        (DnsResponse("host", "10.233.0.3", None, 3), "cannot resolve", "configmap coredns"),
    ],
)
def test_failed_dns_queries(response, what, advice):
    settings = CLUSTER.settings.model_copy(update={"network": Network(cni="none")})
    found = diagnose(status({ClusterDns: (response,)}), settings)[-1]
    assert (what in found.message, advice in str(found.hint)) == (True, True), found


def test_a_dns_service_without_endpoints_is_not_healthy():
    api = replace(status({}).api, dns=Replicas(2, 2))
    [found] = diagnose(status({LabeledDns: None, ApiState: api}), CLUSTER.settings)
    assert ("no endpoint" in found.message, str(found.hint).startswith("kubectl")) == (True, True), found
    assert diagnose(status({ClusterDns: (), ApiState: api}), CLUSTER.settings) == []


def test_dns_servers_are_the_ready_ipv4_pods_of_a_service_with_any_name():
    def endpoints(family, *pods):
        return {
            "metadata": {"name": "coredns-x", "labels": {"kubernetes.io/service-name": "coredns"}},
            "addressType": family,
            "ports": [{"protocol": "TCP", "port": 9153}, {"protocol": "UDP", "port": 1053}],
            "endpoints": [{"addresses": [at], "conditions": {"ready": ready}, "nodeName": "cp1"} for at, ready in pods],
        }

    def servers(*slices):
        service = {"metadata": {"name": "coredns"}, "spec": {"clusterIPs": ["fd00::3", "10.233.0.3"]}}
        return LabeledDns().value([listing(service), listing(*slices)])

    ipv4 = endpoints("IPv4", ("10.233.64.2", True), ("10.233.64.3", False))
    assert servers(endpoints("IPv6", ("fd01::2", True)), ipv4) == DNS
    assert (
        servers(endpoints("IPv4", ("10.233.64.3", False))) is servers() is LabeledDns().value([NO_RESPONSE] * 2) is None
    )
