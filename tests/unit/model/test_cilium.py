"""Cilium's settings: their validation, and what follows from them."""

import pytest

from kbootstrap.components.cluster import addon_files
from kbootstrap.components.failover import steers
from kbootstrap.components.footprint import expected_units
from kbootstrap.model.reference.ports import overlay_ports
from kbootstrap.planning.artifacts import release_of
from tests.support.inventories import BASE

CILIUM = f"{BASE}network: {{cni: cilium}}\n"
MOVING = f"{BASE}network: {{cni: cilium, former_cni: flannel}}\n"


def chart(cluster):
    return addon_files.charts(cluster, release_of(cluster))["cilium"]


def test_the_name_alone_installs_it(loader):
    cluster = loader.load(CILIUM)
    assert (chart(cluster).repository, chart(cluster).values["k8sServiceHost"]) == (
        "https://helm.cilium.io",
        "198.18.0.100",
    )
    assert expected_units(cluster, cluster.host("w1")) == (
        "kube-service-watch.service",
        "containerd.service",
        "kubelet.service",
        "kube-proxy.service",
        "kube-watchdog.service",
        "kube-certificate-renewal.timer",
    )
    assert cluster.enforces_policies and not loader.notes


@pytest.mark.parametrize("is_fast", [False, True])
def test_the_fast_timing_has_local_dns_but_cannot_route_the_api_service(loader, is_fast):
    cluster = loader.load(CILIUM)
    values = addon_files.charts(cluster, release_of(cluster), fast_failover=is_fast)["cilium"].values
    assert values.get("loadBalancer") == ({"serviceTopology": True} if is_fast else None)
    assert (steers(loader.load(BASE)), steers(cluster)) == (True, False)


def test_values_are_merged_and_kube_proxy_is_replaced(loader):
    cluster = loader.load(
        f"{CILIUM}addons: {{cilium: {{replace_kube_proxy: true, values: {{operator: {{replicas: 3}}}}}}}}"
    )
    operator = chart(cluster).values["operator"]
    assert (operator["replicas"], operator["rollOutPods"], chart(cluster).values["kubeProxyReplacement"]) == (
        3,
        True,
        True,
    )
    assert "kube-proxy.service" not in expected_units(cluster, cluster.host("w1"))


@pytest.mark.parametrize(
    ("text", "ports"),
    [
        (CILIUM, [8473]),
        (MOVING, [8472, 8473]),
        (f"{CILIUM}addons: {{cilium: {{native_routing: true}}}}", []),
        (f"{BASE}network: {{cni: none, cni_ports: [4789/UDP, 179/tcp]}}", [4789]),
    ],
)
def test_the_ports_between_nodes(loader, text, ports):
    assert [port.number for port in overlay_ports(loader.load(text))] == ports


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f"{BASE}addons: {{cilium: {{}}}}", "network.cni is flannel"),
        (f"{BASE}network: {{cni: cillium}}", "is not flannel, cilium or none"),
        (f"{BASE}network: {{cni: none, cni_ports: [4789]}}", "not a port with its protocol"),
        (f"{BASE}network: {{cni: cilium, former_pods: [10.1.0.0/16]}}", "cannot be migrated"),
        (f"{CILIUM}addons: {{cilium: {{values: {{kubeProxyReplacement: true}}}}}}", "depend on this value"),
        (f"{CILIUM}addons: {{network-policies: }}", "Cilium already enforces"),
        (f"{CILIUM}charts: {{cilium: {{chart: 'oci://example.com/c', version: 1.0.0}}}}", "the name of an add-on"),
        (f"{CILIUM}addons: {{cilium: {{chart: nowhere}}}}", "nowhere"),
        (f"{CILIUM}addons: {{cilium: {{version: '1.20'}}}}", "not a chart version"),
        (f"{MOVING}addons: {{cilium: {{replace_kube_proxy: true}}}}", "need kube-proxy"),
        (f"{MOVING}addons: {{cilium: {{native_routing: true}}}}", "needs Cilium's VXLAN"),
        (f"{MOVING}addons: {{cilium: {{port: 8472}}}}", "flannel uses the UDP port"),
    ],
)
def test_a_mistake_gives_one_error(loader, text, message):
    assert message in loader.problem(text).message


def test_a_migration_warns_that_policies_are_not_enforced(loader):
    assert "do not enforce NetworkPolicies" in loader.warning(f"{MOVING}addons: {{network-policies: }}")
