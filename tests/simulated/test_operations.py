"""Each operation alone does what it is for, and leaves a healthy cluster that `up` would not change."""

import pytest

from tests.support.simulated.clusters import HOSTS, NEW, OLD, address, inventory, secrets
from tests.support.simulated.kubeadm import kubeadm
from tests.support.simulated.outcomes import CONTROL_PLANES, RESTORE, assert_settled
from tests.support.simulated.world.apiserver import is_ready


def test_a_second_up_changes_nothing(sim):
    before = sim.copy()
    sim.ok("up")
    assert_settled(sim)
    assert sim.changes_since(before) == []


def test_up_adds_a_worker(sim):
    sim.world.add_host("w3", address("w3"))
    sim.inventory = inventory((*HOSTS, "w3"))
    sim.ok("up")
    assert_settled(sim, (*HOSTS, "w3"))


@pytest.mark.parametrize("damage", ["systemctl stop etcd", "systemctl stop kubelet", "rm /etc/kubernetes/pki/sa.key"])
def test_status_finds_what_up_repairs(sim, damage):
    sim["cp2"].sh(damage)
    assert sim.run("status").code == 7
    sim.ok("up")
    assert_settled(sim)


def test_upgrade_and_rollback(sim):
    for command, version in ((f"upgrade --to {NEW}", NEW), ("upgrade --rollback", OLD)):
        sim.ok(f"{command} --no-probes")
        assert sim.versions("kubelet") == dict.fromkeys(HOSTS, version)
        assert sim.versions("kube-apiserver") == dict.fromkeys(CONTROL_PLANES, version)
        assert_settled(sim)


def test_reboot(sim):
    sim.ok("reboot")
    assert [sim[host].boots for host in HOSTS] == [2] * 5
    assert_settled(sim)


def test_patch_reboots_only_updated_hosts(sim):
    sim["cp2"].updates = sim["w1"].updates = ("libc6",)
    sim.ok("patch")
    assert [(sim[host].updates, sim[host].boots) for host in HOSTS] == [((), boots) for boots in (1, 2, 1, 2, 1)]
    assert_settled(sim)


def test_a_drained_host_stays_out_of_service_until_it_is_resumed(sim):
    sim.ok("node drain cp1")
    sim["cp1"].boot()
    sim.ok("up")
    assert [*sim.versions("kube-apiserver")] == ["cp2", "cp3"]
    assert sim.nodes()["cp1"]["spec"]["unschedulable"]
    assert sim.api.list("pods", fields="spec.nodeName=cp1") == []
    sim.ok("node resume cp1")
    assert_settled(sim)


@pytest.mark.parametrize("hosts", ["cp1 cp2", "w1"])
def test_node_remove(sim, hosts):
    sim.ok(f"node remove {hosts} -y")
    assert not any(sim[host].processes or sim[host].disk.find("/etc/kubernetes") for host in hosts.split())
    assert_settled(sim, [other for other in HOSTS if other not in hosts])


@pytest.mark.parametrize("host", ["cp1", "w1"])
def test_node_replace(sim, host):
    sim.swap(host)
    sim.ok(f"node replace {host} -y")
    assert_settled(sim)


def test_rotate_replaces_all_keys(sim):
    before = sim.copy()
    sim.ok("rotate all -y")
    for file in ("pki/ca.crt", "pki/etcd/ca.crt", "pki/front-proxy-ca.crt", "pki/sa.pub"):
        [new] = {sim[host].sh(f"cat /etc/kubernetes/{file}") for host in CONTROL_PLANES}
        assert before["cp1"].sh(f"cat /etc/kubernetes/{file}") not in new
    assert before.api.prefixes[0] not in sim.api.prefixes
    assert_settled(sim)


def test_certs_renew(sim):
    sim.world.now += 350 * 24 * 3600
    before = sim.copy()
    assert sim.run("status").code == 7
    sim.ok("certs renew")
    changes = sim.changes_since(before)
    assert {"cp1:/etc/kubernetes/pki/apiserver.crt", "w1:/etc/kubernetes/kubelet.conf", "w1:kubelet"} <= {*changes}
    assert "cp1:/etc/kubernetes/pki/ca.crt" not in changes
    assert_settled(sim)


def test_reset(sim):
    sim.ok("reset -y")
    assert [host for host in HOSTS if sim[host].processes] == []
    assert [name for name in sim.state() if "/etc/kubernetes" in name or "/var/lib/" in name] == []


def test_restore_and_undo(sim):
    sim.ok(RESTORE)
    assert_settled(sim, kept=["saved"])
    sim.ok("restore --undo -y")
    assert_settled(sim)


def test_recover_from_one_member(sim):
    sim.lose("cp1", "cp2")
    assert sim.api is None
    sim.ok("recover -y --without cp1 --without cp2")
    assert sim.members() == ["cp3"]
    sim.swap("cp1", "cp2")
    sim.ok("up")
    assert_settled(sim)


def test_restore_of_objects(sim):
    sim["cp1"].sh("kubectl --namespace=shop delete secret/saved deployment/web")
    sim.ok(f"{RESTORE} --namespace shop")
    assert is_ready(sim.api.get("deployments", "shop", "web"))
    assert_settled(sim)


def test_adopt():
    sim = kubeadm()
    ca = sim["cp1"].sh("cat /etc/kubernetes/pki/ca.crt")
    sim.ok("adopt -y")
    assert "managed_by" not in sim.inventory
    assert sim["cp1"].running("etcd").unit == "etcd.service"
    assert sim["cp1"].running("kube-apiserver").flags["event-ttl"] == "2h"
    assert sim["cp1"].sh("cat /etc/kubernetes/pki/ca.crt") == ca
    assert_settled(sim, ("cp1", "w1"))


def test_adopt_and_undo():
    sim = kubeadm()
    sim.ok("adopt -y --limit cp1")
    sim.ok("adopt -y --undo")
    assert sim["cp1"].running("etcd").unit == "etcd.yaml"
    assert secrets(sim) == {"saved", "recent"}
    sim.ok("status")
