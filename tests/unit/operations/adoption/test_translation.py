"""What `adopt` carries over into the inventory, and what it refuses."""

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.operations.adoption.obstacles import setting_of
from tests.support.kubeadm_recording import Recorded, draft, load, obstacles, translated

AS_KUBEADM = {"bind-address": "0.0.0.0", "service-account-extend-token-expiration": "true"}
IPV6 = {"pods": "fd00:10::/56", "services": "fd00:20::/112"}


def test_a_default_cluster_keeps_its_behavior():
    assert obstacles(Recorded()) == []
    settings = translated(Recorded()).settings
    apiserver, kubelet = settings.kube_apiserver, settings.kubelet
    assert apiserver.extra_args == {**AS_KUBEADM, "event-ttl": "2h"}
    assert settings.dns.port == 53
    assert (apiserver.extra_sans, apiserver.encryption, settings.managed_by) == (("api.example.com",), "none", None)
    assert settings.etcd.extra_args == settings.kube_controller_manager.extra_args == kubelet.extra_args == {}
    assert (kubelet.reserve, kubelet.config["seccompDefault"], kubelet.config["podPidsLimit"]) == (False, False, -1)
    assert "staticPodPath" not in kubelet.config
    assert "0s" not in kubelet.config.values()
    assert (settings.kube_proxy.mode, settings.kube_proxy.config) == ("iptables", {"conntrack": {"maxPerCore": 0}})


def test_settings_of_one_node_stay_on_it():
    recorded = Recorded()
    recorded.sections["w1"]["kubelet-config"] += "maxPods: 200\n"
    cluster = translated(recorded)
    cp1, w1 = (cluster.settings_for(host).kubelet.config for host in cluster.hosts)
    assert (cp1.get("maxPods"), w1.get("maxPods")) == (None, 200)


def test_the_inventory_wins_and_flags_can_be_discarded():
    recorded = Recorded()
    recorded.add_flags("kube-apiserver", "--oidc-client-id=x", "--etcd-prefix=/other", "--etcd-prefix=/other")
    written = {"kube_apiserver": {"extra_args": {"event-ttl": "3h"}}}
    settings = translated(recorded, ["kube-apiserver:oidc-client-id"], written, etcd="3.6.5").settings
    assert settings.kube_apiserver.extra_args == {**AS_KUBEADM, "event-ttl": "3h", "etcd-prefix": "/other"}
    assert {name: str(version) for name, version in settings.artifacts.versions.items()} == {"etcd": "3.6.5"}


def _toml(text):
    return lambda one: one.edit("w1", "containerd-config", "SystemdCgroup = true\n", f"SystemdCgroup = true\n{text}\n")


def _pod(file, text):
    return lambda one: one.sections["cp1"].update({f"pod/{file}": text})


def _admission(text):
    def edit(recorded):
        recorded.add_flags("kube-apiserver", "--admission-control-config-file=/etc/a.yaml")
        recorded.sections["cp1"]["file/kube-apiserver/etc/a.yaml"] = text

    return edit


def _node_info(**more):
    return lambda one: one.nodes["w1"]["status"]["nodeInfo"].update(more)


@pytest.mark.parametrize(
    ("edit", "what", "setting"),
    [
        (
            lambda one: one.add_flags("kube-apiserver", "--audit-policy-file=/x/a"),
            "/x/a",
            "kube-apiserver:audit-policy-file",
        ),
        (lambda one: one.edit("cp1", "pod/etcd.yaml", "dir=/var/lib/etcd", "dir=/data"), "--data-dir=/data", ""),
        (lambda one: one.edit("cp1", "pod/etcd.yaml", "path: /var/lib/etcd", "path: /restored"), "is /restored", ""),
        (lambda one: one.edit("w1", "kubelet-config", "cgroupDriver: systemd", "cgroupDriver: cgroupfs"), "cgroup", ""),
        (lambda one: one.add_flags("kube-apiserver", "--event-ttl=3h"), "several values", ""),
        (_pod("etcd.yaml.bak", "metadata: {name: etcd}"), "etcd.yaml.bak also defines the static pod etcd", ""),
        (_pod("kube-vip.yaml", "path: /etc/kubernetes/super-admin.conf"), "uses super-admin.conf", ""),
        (lambda one: one.sections["w1"].pop("kubelet"), "flags of kubelet cannot be read", ""),
        (lambda one: one.sections["w1"].update({"drop-ins": "/etc/o.conf"}), "/etc/o.conf would replace", ""),
        (_toml("[plugins.'io.containerd.cri.v1.images']\nsnapshotter = 'zfs'"), 'snapshotter = "zfs"', ""),
        (_toml("[plugins.'io.containerd.cri.v1.runtime'.cni]\nbin_dir = '/x'"), "/x", "containerd:bin_dir"),
        (lambda one: one.sections["w1"].update({"containerd-dump": ""}), "cannot be parsed", "containerd:config"),
        (lambda one: one.edit("cp1", "pod/kube-apiserver.yaml", "127.0.0.1:2379", "etcd:2379"), "reaches etcd", ""),
        (_admission("path: limits.yaml"), "cannot be copied", "kube-apiserver:admission-control-config-file"),
        (_node_info(containerRuntimeVersion="cri-o://1.36.0"), "cri-o", ""),
        (_node_info(kubeletVersion="v1.35.1"), "runs Kubernetes v1.35.1", ""),
        (lambda one: one.edit_data("coredns", "loop", "file /etc/coredns/db"), "`file`", "coredns:Corefile"),
        (lambda one: one.edit_data("coredns", ".:53", "a:53 {\nwhoami\n}\n.:53"), "`a`", "coredns:Corefile"),
    ],
)
def test_an_obstacle_is_named(edit, what, setting):
    recorded = Recorded()
    edit(recorded)
    [found] = obstacles(recorded)
    assert (what in found.message, "hunter2" in found.message, setting_of(found)) == (True, False, setting), found


def test_empty_and_false_values_are_kept():
    recorded = Recorded()
    recorded.sections["w1"]["kubelet"] += "--enforce-node-allocatable=\0"
    recorded.sections["w1"]["kubelet-config"] += "enforceNodeAllocatable: []\nresolvConf: ''\nevictionHard: {}\n"
    recorded.edit_data("kube-proxy", "localhostNodePorts: null", "localhostNodePorts: false")
    recorded.edit_data("kube-proxy", "portRange", "featureGates: {A: false}\nportRange")
    cluster = translated(recorded)
    kubelet, proxy = cluster.settings_for(cluster.host("w1")).kubelet, cluster.settings.kube_proxy.config
    assert kubelet.extra_args == {"enforce-node-allocatable": ""}
    assert [kubelet.config[key] for key in ("enforceNodeAllocatable", "resolvConf", "evictionHard")] == [[], "", {}]
    assert (proxy["iptables"], proxy["featureGates"]) == ({"localhostNodePorts": False}, {"A": False})


def test_a_node_with_swap_keeps_it():
    recorded = Recorded()
    recorded.sections["w1"]["kubelet-config"] += "failSwapOn: false\n"
    recorded.sections["cp1"]["kubelet-config"] += "failSwapOn: true\n"
    cluster = translated(recorded)
    assert [cluster.settings_for(host).host.swap == "allow" for host in cluster.hosts] == [False, True]


def test_a_kms_plugin_is_carried_over():
    plugin = {"name": "vault", "endpoint": "unix:///run/kms.sock", "timeout": "5s"}
    kms = translated(Recorded(), is_encrypted=True, kms=plugin).settings.kube_apiserver.kms
    assert (kms.name, kms.endpoint) == ("vault", "unix:///run/kms.sock")


def test_the_ipv6_mask_of_kubernetes_is_kept():
    recorded = Recorded()
    value = recorded.inventory()
    network = value["network"] | {key: [value["network"][key], cidr] for key, cidr in IPV6.items()}
    hosts = {
        name: host | {"address": [host["address"], f"fd00::{number}"]}
        for number, (name, host) in enumerate(value["hosts"].items(), 1)
    }
    manager = translated(recorded, written={"network": network, "hosts": hosts}).settings.kube_controller_manager
    assert manager.extra_args == {"node-cidr-mask-size-ipv6": "64"}


def test_a_corefile_becomes_the_dns_section():
    recorded = Recorded()
    recorded.edit_data("coredns", "/etc/resolv.conf", "10.0.0.1 10.0.0.2")
    recorded.edit_data("coredns", "loop", "log # all\nhosts {\n  10.0.0.9 a.test\n  fallthrough\n}")
    recorded.edit_data("coredns", ".:53", "consul:53 {\nerrors\ncache 30\nforward . 10.0.0.3:8600\n}\n.:53")
    dns = translated(recorded).settings.dns
    assert (dns.upstream_servers, dns.stub_zones) == (("10.0.0.1", "10.0.0.2"), {"consul": ("10.0.0.3:8600",)})
    assert dns.plugins == {"log": ("",), "loop": (), "hosts": ("{\n10.0.0.9 a.test\nfallthrough\n}",)}
    assert translated(recorded, ["coredns:Corefile"]).settings.dns.plugins == {}


def test_issuers_keep_their_order_and_users_their_names():
    recorded = Recorded()
    oidc = ("issuer-url=https://id.test", "client-id=k", "groups-claim=g", "required-claim=a=b", "required-claim=c=d")
    recorded.add_flags("kube-apiserver", "--service-account-issuer=https://b.test", *(f"--oidc-{one}" for one in oidc))
    cluster = translated(recorded)
    assert cluster.token_issuers == ("https://kubernetes.default.svc.cluster.local", "https://b.test")
    issuer = cluster.settings.authentication.issuers["oidc"]
    assert (issuer.username_claim, issuer.username_prefix, issuer.groups_prefix) == ("sub", "https://id.test#", "")
    assert (issuer.required_claims, obstacles(recorded)) == ({"a": "b", "c": "d"}, [])


def test_passwords_of_registries_stay_out_of_the_inventory():
    recorded = Recorded()
    _toml("[plugins.'io.containerd.cri.v1.images'.registry.configs.'r.test'.auth]\nauth = 'hunter2'")(recorded)
    translation, inventory = draft(recorded)
    assert ("hunter2" in str(inventory), "hunter2" in str(translation.files)) == (False, True)


def test_a_static_pod_that_needs_other_files_stays_on_its_host():
    recorded = Recorded()
    for name, path in (("kube-vip", "/etc/kubernetes/admin.conf"), ("haproxy", "/etc/haproxy/haproxy.cfg")):
        _pod(f"{name}.yaml", f"kind: Pod\nspec: {{volumes: [{{hostPath: {{path: {path}}}}}]}}")(recorded)
    translation, inventory = draft(recorded)
    assert [*inventory["hosts"]["cp1"]["host"]["files"]] == ["/etc/kubernetes/manifests/kube-vip.yaml"]
    assert translation.unmanaged == [("cp1", "/etc/kubernetes/manifests/haproxy.yaml")]


@pytest.mark.parametrize("text", ["", "metadata:", "metadata: etcd"])
def test_a_malformed_file_among_the_manifests_is_no_obstacle(text):
    recorded = Recorded()
    _pod("notes.yaml", text)(recorded)
    assert obstacles(recorded) == []


def test_a_vip_cannot_be_added_while_the_apiservers_listen_everywhere():
    cluster = Recorded().inventory()["cluster"] | {"endpoint": {"vip": "198.18.193.100"}, "managed_by": None}
    written = {"cluster": cluster, "kube_apiserver": {"extra_args": {"bind-address": "0.0.0.0"}}}
    with pytest.raises(InvalidInput) as error:
        load(Recorded().inventory() | written)
    assert "would occupy the port" in error.value.problems[0].message
