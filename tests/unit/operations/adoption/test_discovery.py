"""The inventory that `inventory discover` derives."""

from pathlib import Path

import pytest

from kbootstrap.errors import CheckFailed, InvalidInput
from kbootstrap.facts.installed.etcd import ListedMember
from kbootstrap.layouts.setup import Setup, parse_flags
from kbootstrap.model.validation.consistency import design_flaws
from kbootstrap.model.yaml.document import parse_document
from kbootstrap.operations.adoption.discover import member_host, to_yaml
from tests.support.kubeadm_recording import CP1, Recorded, load


def test_a_default_cluster():
    cluster = load(Recorded().inventory())
    assert (cluster.name, str(cluster.kubernetes), cluster.settings.managed_by) == ("kad", "1.36.4", "kubeadm")
    assert {host.name: sorted(host.roles) for host in cluster.hosts} == {
        "cp1": ["control-plane", "etcd"],
        "w1": ["worker"],
    }
    assert (cluster.settings.etcd.quota_bytes, cluster.settings.etcd.election_ms) == (2 * 2**30, 1000)


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("api.example.com:8443", {"address": "api.example.com", "port": 8443, "apiserver_port": 6443}),
        ("api.example.com", {"address": "api.example.com", "port": 6443}),
        ("API.example.com.:6443", {"address": "api.example.com", "port": 6443}),
        ('"[fd00::1]:8443"', {"address": CP1, "port": 6443}),
        ('""', {"address": CP1, "port": 6443}),
    ],
)
def test_the_endpoint(written, expected):
    recorded = Recorded()
    recorded.edit_data("kubeadm-config", "198.18.193.101:6443", written)
    assert recorded.inventory()["cluster"]["endpoint"] == expected
    assert load(recorded.inventory()).apiserver_port == 6443


def test_kubeadms_config_map_may_be_stale_or_deleted():
    recorded = Recorded()
    recorded.edit_data("kubeadm-config", "kubernetesVersion: v1.36.4", "kubernetesVersion: v1.30.0")
    assert recorded.inventory()["cluster"]["kubernetes"] == "1.36.4"
    del recorded.named["ConfigMap/kubeadm-config"]
    assert load(recorded.inventory()).name == "kubernetes"


def test_a_control_plane_host_has_the_address_that_it_advertises_and_is_a_worker_without_its_taint():
    recorded = Recorded()
    recorded.nodes["cp1"]["status"]["addresses"] = [{"type": "InternalIP", "address": "10.0.2.15"}]
    del recorded.nodes["cp1"]["spec"]["taints"]
    assert recorded.inventory()["hosts"]["cp1"] == {"address": CP1, "roles": ["control-plane", "worker", "etcd"]}


def test_an_external_etcd_and_a_windows_node():
    recorded, notes = Recorded(), []
    recorded.nodes["w1"]["status"]["nodeInfo"]["operatingSystem"] = "windows"
    hosts = recorded.inventory(["198.18.193.100", "198.18.193.9"], notes.append)["hosts"]
    assert [*hosts] == ["cp1", "etcd-198-18-193-9", "etcd-198-18-193-100"]
    assert hosts["cp1"]["roles"] == ["control-plane"]
    assert "w1 is left out" in notes[0].text


def as_own(value):
    return {**value, "cluster": {**value["cluster"], "managed_by": None}}


@pytest.mark.parametrize(
    ("daemon", "flag", "flaw"),
    [
        ("kube-controller-manager", "--cluster-cidr=198.18.0.0/16", "inside network.pods"),
        ("kube-controller-manager", "--cluster-cidr=10.0.0.0/8", "overlaps the pod CIDR"),
        ("kube-controller-manager", "--cluster-cidr=10.250.0.0/24", "1 node CIDRs"),
        ("kube-controller-manager", "--cluster-cidr=240.0.0.0/16", "reserved"),
        ("kube-controller-manager", "--cluster-cidr=fd00::/56,10.250.0.0/16", "needs an IPv6 address"),
        ("kube-apiserver", "--service-cluster-ip-range=198.18.0.0/16", "inside network.services"),
        ("kube-apiserver", "--service-cluster-ip-range=100.64.0.0/10", "between /12 and /28"),
        ("kube-apiserver", "--service-node-port-range=80-60000", "the port of the API"),
    ],
)
def test_rules_for_new_clusters_are_errors_only_there(daemon, flag, flaw):
    recorded = Recorded()
    recorded.add_flags(daemon, flag)
    assert any(flaw in one.message for one in design_flaws(load(recorded.inventory())))
    with pytest.raises(InvalidInput):
        load(as_own(recorded.inventory()))


@pytest.mark.parametrize(
    ("daemon", "flag", "key", "expected"),
    [
        ("kube-controller-manager", "--cluster-cidr=172.16.1.0/16", "network.pods", "172.16.0.0/16"),
        ("kube-controller-manager", "--cluster-cidr=fd00::/56", "network.pods", None),
        ("kube-controller-manager", "--node-cidr-mask-size=14", "network.node_prefix", None),
        ("kube-apiserver", "--service-cluster-ip-range=172.17.1.0/18", "network.services", "172.17.0.0/18"),
        ("kube-apiserver", "--service-node-port-range=30000+99", "network.node_ports", None),
        ("etcd", "--quota-backend-bytes=-1", "etcd.quota_bytes", None),
    ],
)
def test_a_value_is_normalized_or_left_out_with_a_warning(daemon, flag, key, expected):
    recorded, notes = Recorded(), []
    recorded.add_flags(daemon, flag)
    value, (section, name) = recorded.inventory(emit=notes.append), key.split(".")
    assert value[section].get(name) == expected
    assert [note.text.split()[0] for note in notes] == ([] if expected else [key])
    load(value)


def plain_init():
    recorded = Recorded()
    for flag in ("--allocate-node-cidrs=true", "--cluster-cidr=10.250.0.0/16"):
        recorded.edit("cp1", "pod/kube-controller-manager.yaml", flag, "--v=0")
    recorded.named["DaemonSet/kube-proxy"]["status"] = {"desiredNumberScheduled": 0}
    recorded.edit_data("kubeadm-config", "198.18.193.101:6443", "10.244.0.1:8443")  # in the default pod CIDR
    return as_own(recorded.inventory())


def test_own_clusters_can_have_another_port_no_pod_cidrs_and_no_kube_proxy():
    cluster = load(plain_init())
    settings = cluster.settings
    assert (cluster.apiserver_port, settings.network.pod_cidrs, settings.has_kube_proxy) == (6443, (), False)


@pytest.mark.parametrize(
    ("section", "more", "message"),
    [
        ("network", {"cni": "flannel"}, "flannel needs a pod CIDR"),
        ("network", {"former_cni": "flannel"}, "nothing would forward Services"),
        ("network", {"cni": "cilium"}, "Cilium needs a pod CIDR"),
        ("network", {"pods": "10.244.0.0/16"}, "inside network.pods"),
        ("network", {"former_pods": ["10.1.0.0/16"]}, "cannot be migrated"),
        ("network", {"node_ports": "6000-7000"}, "6443, the port of the API"),
        ("host", {"firewall": "manage"}, "firewall needs the pod CIDR"),
    ],
)
def test_what_conflicts_with_those(section, more, message):
    value = plain_init()
    with pytest.raises(InvalidInput) as error:
        load({**value, section: {**value.get(section, {}), **more}})
    assert any(message in problem.message for problem in error.value.problems), error.value.problems


@pytest.mark.parametrize(
    ("kind", "addresses", "annotations", "expected"),
    [
        ("ExternalIP", ["203.0.113.5"], {}, "203.0.113.5"),
        ("InternalIP", ["fd00::5", "10.1.0.5", "10.2.0.5"], {}, ["10.1.0.5", "fd00::5"]),
        ("InternalIP", ["10.0.2.15"], {"projectcalico.org/IPv4Address": "10.1.0.5/24"}, "10.1.0.5"),
        ("InternalIP", ["10.0.2.15"], {}, None),
        ("InternalIP", [CP1], {}, None),
        ("InternalIP", ["fd00::5"], {}, None),
    ],
)
def test_the_address_of_a_worker(kind, addresses, annotations, expected):
    recorded, notes = Recorded(), []
    recorded.nodes["cp1"]["status"]["addresses"] = [{"type": "InternalIP", "address": "10.0.2.15"}]
    recorded.nodes["w1"]["status"]["addresses"] = [{"type": kind, "address": one} for one in addresses]
    recorded.nodes["w1"]["metadata"]["annotations"] = annotations
    value = recorded.inventory(emit=notes.append)
    assert (value["hosts"].get("w1", {}).get("address"), bool(notes)) == (expected, not expected)
    load(value)


def test_a_cluster_without_ipv4_is_refused():
    recorded = Recorded()
    recorded.pods.clear()
    recorded.nodes["cp1"]["status"]["addresses"] = [{"type": "InternalIP", "address": "fd00::5"}]
    with pytest.raises(CheckFailed, match="IPv4"):
        recorded.inventory()


def test_names_that_an_inventory_rejects_and_an_image_without_a_tag():
    recorded = Recorded()
    recorded.nodes["w1"]["metadata"]["name"] = "198.18.193.21"
    recorded.edit_data("kubeadm-config", "clusterName: kad", "clusterName: _")
    recorded.edit("cp1", "pod/kube-apiserver.yaml", ":v1.36.4", "@sha256:0a")
    cluster = load(recorded.inventory())
    assert (cluster.name, str(cluster.kubernetes), cluster.hosts[1].name) == ("kubernetes", "1.36.4", "198-18-193-21")


@pytest.mark.parametrize(
    ("name", "peer", "client"), [("cp1", "10.9.0.1", "10.9.0.1"), ("a", "localhost", CP1), ("a", "[::1]", "127.0.0.1")]
)
def test_a_member_with_urls_on_localhost_or_in_another_network(name, peer, client):
    member = ListedMember(1, name, (f"https://{peer}:2380",), (f"https://{client}:2379",), learner=False)
    hosts = Recorded().inventory([member_host(member, {"cp1", "w1"})])["hosts"]
    assert [host["roles"] for host in hosts.values()] == [["control-plane", "etcd"], ["worker"]]


def test_an_even_number_of_members_and_one_that_does_not_resolve():
    notes = []
    assert len(load(Recorded().inventory([CP1, "w1", "gone.example.com"], notes.append)).etcd_members) == 2
    assert "gone.example.com is left out" in notes[0].text


def test_flags_in_every_spelling():
    words = ["etcd", "--a=1=2", "--b", "2", "--c", "--d=x", "--d=y", "-v", "3", ""]
    assert parse_flags(words) == {"a": ["1=2"], "b": ["2"], "c": ["true"], "d": ["x", "y"], "v": ["3"]}
    setup = Setup({"etcd": "etcd\0--name=flag\0", "etcd-environment": "ETCD_NAME=variable\0ETCD_DATA_DIR=/d\0"})
    assert setup.flags("etcd") == {"name": "flag", "data-dir": "/d"}


@pytest.mark.parametrize(
    ("section", "more", "message"),
    [
        ("cluster", {"kubernetes": "1.28.9"}, "older than 1.29"),
        ("cluster", {"endpoint": {"vip": "198.18.193.100"}}, "does not install cluster.endpoint.vip"),
        ("network", {"cni": "flannel"}, "does not install network.cni"),
        ("addons", {"metrics-server": {}}, "does not install addons"),
        ("cluster", {"managed_by": None, "endpoint": {"apiserver_port": 1}}, "the endpoint's port"),
    ],
)
def test_what_only_up_installs_is_invalid(section, more, message):
    value = Recorded().inventory()
    with pytest.raises(InvalidInput) as error:
        load({**value, section: {**value.get(section, {}), **more}})
    assert any(message in problem.message for problem in error.value.problems), error.value.problems


def test_an_inventory_is_rewritten_with_the_same_types():
    text = "vars: {number: 0644, text: '1', flag: true, version: 1.10}\nfile:\n  content: |\n    a\n    b\n"
    assert to_yaml(parse_document(text, Path("i.yml")).value) == text
