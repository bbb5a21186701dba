"""The inventory that `inventory discover` derives."""

from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.layouts.setup import Setup, parse_flags
from kbootstrap.model.yaml.document import parse_document
from kbootstrap.workflows.adoption.discover import to_yaml
from tests.unit.workflows.adoption.recorded import CP1, Recorded, load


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
        ("cluster", {"managed_by": None, "endpoint": {"address": "a.b", "apiserver_port": 1}}, "the endpoint's port"),
    ],
)
def test_what_only_up_installs_is_invalid(section, more, message):
    value = Recorded().inventory()
    with pytest.raises(InvalidInput) as error:
        load({**value, section: {**value.get(section, {}), **more}})
    assert any(message in problem.message for problem in error.value.problems), error.value.problems


def test_an_inventory_is_rewritten_with_the_same_types():
    text = "vars: {number: 0644, text: '1', flag: true, version: 1.10}\n"
    assert to_yaml(parse_document(text, Path("i.yml")).value) == text
