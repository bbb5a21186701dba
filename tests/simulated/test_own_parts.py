"""Clusters with the user's own load balancer and pod network, and hosts that have kubeadm's packages."""

import pytest

from tests.support.simulated.clusters import KEY_FILE, NEW, add_application, address, bare
from tests.support.simulated.kubeadm import kubeadm
from tests.support.simulated.outcomes import assert_settled
from tests.support.simulated.world.host import binary
from tests.support.simulated.world.network import HAPROXY

pytestmark = pytest.mark.long

HOSTS = ("cp1", "cp2", "cp3", "w1")
BALANCER = (HAPROXY, "keepalived.service")
DROP_IN = "systemd/system/kubelet.service.d/10-kubeadm.conf"
FORMER = ("/etc/containerd/config.toml", "/etc/systemd/system/containerd.service", "/opt/cni/bin/bridge")


@pytest.fixture(scope="module")
def installed():
    sim = bare(HOSTS)
    endpoint = f"address: {address('cp1')}, port: 8443, apiserver_port: 6443"
    sim.inventory = sim.inventory.replace("mode: vip, vip: 198.18.0.100", endpoint)
    sim.inventory += "network: {cni: none, allocate_node_cidrs: false}\nkube_proxy: {mode: none}\n"
    for name in HOSTS:
        sim[name].disk.put("/etc/cni/net.d/10-own.conflist", "{}")
    for unit in BALANCER:
        sim["cp1"].disk.put(f"/usr/lib/systemd/system/{unit}", "")
        sim["cp1"].sh(f"systemctl enable --now {unit}")
    sim.ok("up")
    add_application(sim)
    return sim


def test_daemons_get_the_right_ports_and_no_pod_cidr(installed):
    sim = installed.copy()
    assert_settled(sim, HOSTS)
    files = [entry.data for name in HOSTS for path, entry in sim[name].disk.items() if path.startswith("/etc/")]
    assert not any(f"{address('cp2')}:8443" in text or "10.244." in text for text in files)
    assert f"{address('cp1')}:8443" in sim["w1"].disk.text("/etc/kubernetes/kubelet.conf")
    assert (sim.versions("kube-proxy"), sim.nodes()["w1"]["spec"].get("podCIDR")) == ({}, None)


@pytest.mark.parametrize(
    "command",
    [
        "preflight",
        f"upgrade --to {NEW} --no-probes -y",
        "certs renew -y",
        "node drain cp2 -y",
        "node replace cp3 --force -y",
        f"restore --identity {KEY_FILE} -y",
        "reset -y",
    ],
)
def test_commands_leave_the_load_balancer_alone(installed, command):
    sim = installed.copy()
    sim.ok(command)
    assert {*BALANCER} <= sim["cp1"].units.keys()


@pytest.mark.parametrize("removed", [", apiserver_port: 6443", ", allocate_node_cidrs: false"])
def test_a_forgotten_key_is_refused(installed, removed):
    sim = installed.copy()
    sim.inventory = sim.inventory.replace(removed, "")
    before, done = sim.copy(), sim.run("up -y")
    assert (done.code, removed.split()[1] in done.text, sim.changes_since(before)) == (5, True, []), done


def test_kube_proxy_and_the_endpoints_port_change_in_both_directions(installed):
    sim = installed.copy()
    sim.inventory = sim.inventory.replace("mode: none", "mode: iptables").replace("8443", "6443")
    sim.ok("up -y")
    assert_settled(sim, HOSTS)
    assert (*sim.versions("kube-proxy"),) == HOSTS
    assert "clusterCIDR" not in sim["w1"].disk.text("/var/lib/kube-proxy/config.yaml")
    sim.inventory = installed.inventory
    sim.ok("up -y")
    assert_settled(sim, HOSTS)
    assert sim.versions("kube-proxy") == {}


def test_kubeadms_drop_in_is_found_before_the_first_change():
    sim = bare(("cp1",))
    sim["cp1"].disk.put(f"/usr/lib/{DROP_IN}", "[Service]\nExecStart=\nExecStart=/usr/bin/kubelet\n")
    before, done = sim.copy(), sim.run("up")
    assert (done.code, DROP_IN in done.text, sim.changes_since(before)) == (5, True, []), done


@pytest.fixture(scope="module")
def adopted():
    sim = kubeadm()
    disk = sim["w1"].disk
    disk.put(FORMER[1], "ExecStart=/usr/bin/containerd\n")
    disk.put(FORMER[2], binary("bridge", "1.1.1"), mode=0o755)
    former = [*map(disk.text, FORMER)]
    sim.ok("adopt -y")
    return sim, former


@pytest.mark.parametrize("commands", [["node remove w1"], ["reset", "reset --packages"]])
def test_an_adopted_host_is_left_usable_by_kubeadm(adopted, commands):
    sim = adopted[0].copy()
    for command in commands:
        sim.ok(f"{command} -y")
    host = sim["w1"]
    assert [*map(host.disk.text, FORMER)] == adopted[1]
    assert not any(map(host.disk.find, (f"/etc/{DROP_IN}", "/etc/kubernetes", "/var/lib/kubelet")))
    assert (bool(host.running("containerd")), bool(host.running("kubelet"))) == (True, False)


def test_an_adopted_host_is_replaced_in_place(adopted):
    sim = adopted[0].copy()
    sim.ok("node replace w1 --force -y")
    assert sim["w1"].disk.find(f"/etc/{DROP_IN}")
