"""`adopt` checks first, and has a way on from every interruption."""

import re

import pytest
import yaml

from kbootstrap.steps.package import Packages
from tests.support.simulated.clusters import KEY_FILE, secrets
from tests.support.simulated.kubeadm import kubeadm, with_external_etcd
from tests.support.simulated.outcomes import SMALL, advice, assert_settled, unfinished

pytestmark = pytest.mark.long


def clone_machine_id(sim):
    sim["w1"].disk.put("/etc/machine-id", sim["cp1"].disk.text("/etc/machine-id"))


def enable_swap(sim):
    sim["w1"].disk.put("/proc/meminfo", "MemTotal: 8388608 kB\nSwapTotal: 1048576 kB\n")


def break_a_manifest(sim):
    sim.files["shop.yml"] = "kind: [\n"
    sim.inventory += "manifests:\n  shop: {path: shop.yml}\n"


@pytest.mark.parametrize(
    ("damage", "text"),
    [(clone_machine_id, "machine-id"), (enable_swap, "swap enabled"), (break_a_manifest, "shop.yml")],
)
def test_what_would_stop_up_is_found_before_the_first_change(damage, text):
    sim = kubeadm()
    damage(sim)
    before = sim.copy()
    for command in ("adopt --dry-run", "adopt -y"):
        done = sim.run(command)
        assert (done.code in (3, 5), text in done.text, sim.changes_since(before)) == (True, True, []), done


def test_what_appears_during_the_run_is_found_while_it_can_be_undone():
    sim = kubeadm()
    done = sim.run("adopt -y", after_phase=lambda _point: clone_machine_id(sim))
    assert (done.code, "nothing was changed" in done.text, "managed_by" in sim.inventory) == (7, False, True), done
    sim.ok("resume --rollback")
    assert (sim["cp1"].running("etcd").unit, unfinished(sim)) == ("etcd.yaml", [])


@pytest.fixture(scope="module")
def killed():
    """What a kill after each phase leaves."""
    sim, states = kubeadm(), {}
    sim.ok("adopt -y", after_phase=lambda point: states.setdefault(point, sim.as_if_killed()))
    return states


@pytest.mark.parametrize("point", ["node@w1", "daemon-set@cp1", "archive@cp1", "ready@cp1"])
def test_resume_ends_the_adoption(killed, point):
    sim = killed[point].copy()
    assert unfinished(sim) == ["adopt"]
    assert "kbootstrap manages" in sim.ok("resume -y").text
    assert_settled(sim, SMALL)


def test_without_the_only_apiserver_it_is_undone(killed):
    sim = killed["etcd@cp1"].copy()
    sim.ok(advice(sim, "resume -y", 5))
    sim.ok("status")


def test_another_machine_gets_the_new_inventory_in_the_last_step(killed):
    sim = killed["daemon-set@cp1"].copy()
    sim.inventory = kubeadm().inventory
    sim.ok(advice(sim, "resume -y", 5))
    assert advice(sim, "resume --rollback", 5) == "resume"
    sim.ok("resume -y")
    assert_settled(sim, SMALL)


def test_a_host_that_is_lost_after_the_last_step_is_replaced(killed):
    sim = killed["ready@cp1"].copy()
    sim.lose("w1")
    assert advice(sim, "resume -y", 4) == "node replace w1"


@pytest.mark.parametrize("point", ["node@w1", "daemon-set@cp1"])
def test_a_host_that_is_lost_earlier_is_deleted_by_hand(killed, point):
    sim = killed[point].copy()
    sim.lose("w1")
    command, settings = advice(sim, "resume -y", 4), yaml.safe_load(sim.inventory)
    sim["cp1"].sh("kubectl --kubeconfig=/etc/kubernetes/admin.conf delete node w1")
    del settings["hosts"]["w1"]
    sim.inventory = yaml.safe_dump(settings)
    sim.ok(f"{command} -y")
    assert_settled(sim, ["cp1"])


@pytest.mark.parametrize("as_unit", [False, True])
def test_an_external_etcd_is_adopted_and_handed_back(as_unit):
    sim = with_external_etcd(as_unit=as_unit)
    before = sim["e3"].running("etcd")
    sim.run("adopt -y", kill="etcd@e3")
    sim.ok("adopt --undo")
    assert (sim["e3"].running("etcd").unit, sim["e3"].running("etcd").flags) == (before.unit, before.flags)
    sim.ok("adopt --limit e3")
    sim.ok("adopt -y")
    assert (sim["e3"].running("etcd").flags["name"], sim["e3"].running("kubelet")) == ("e3", None)
    assert [name for name in ("cp1", "e3") if sim[name].disk.find("/etc/kubernetes/pki/etcd/ca.key")] == ["cp1"]
    assert secrets(sim) == {"saved", "recent"}
    sim.ok("plan")
    sim.ok("status")


def test_tuned_settings_are_carried_over_or_listed():
    sim, policy = kubeadm(), "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata}]\n"
    manifest, mirror = "/etc/kubernetes/manifests/kube-apiserver.yaml", "/etc/containerd/certs.d/r.test/hosts.toml"
    flags = "--audit-policy-file=/etc/audit.yaml\n    - --token-auth-file=/etc/tokens.csv"
    sim["cp1"].disk.put("/etc/audit.yaml", policy)
    sim["cp1"].disk.put("/etc/tokens.csv", "hunter2,user,1\n")
    sim["cp1"].disk.put(manifest, sim["cp1"].disk.text(manifest).replace("--event-ttl=2h", flags))
    sim["cp1"].end("kube-apiserver.yaml")
    sim["w1"].disk.put(mirror, "[host.'https://mirror.test']\n")
    sim["w1"].sh("echo 'NoPivotRoot = true' >>/etc/containerd/config.toml")
    sim.api.patch("deployments", "kube-system", "coredns", {"spec": {"replicas": 3, "unheardOf": 7}})
    sim.world.settle()
    before = sim.copy()
    plan = sim.run("adopt --dry-run -v").stdout
    assert "- Deployment unheardOf: 7" in plan
    assert ("hunter2" in plan, sim.files, sim.changes_since(before)) == (False, before.files, [])
    sim.ok("adopt --limit w1")
    assert "conf.d" in sim["w1"].disk.text("/etc/containerd/config.toml")
    assert "NoPivotRoot = true" in sim["w1"].disk.text("/etc/containerd/conf.d/00-adopted.toml")
    sim.ok("adopt --undo")
    assert [path for path in sim.changes_since(before) if "/etc/containerd" in path] == []
    taken = sim.copy()
    taken.files["inventory.files/kube-apiserver/audit.yaml"] = "mine"
    assert "would overwrite" in taken.run("adopt -y").text
    sim.ok("adopt -y")
    loaded = sim["cp1"].running("kube-apiserver").loaded
    assert (loaded["audit-policy-file"], loaded["token-auth-file"]) == (policy, "hunter2,user,1\n")
    ignored = sim.files["inventory.files/.gitignore"].split("\n/")[1:]
    secret = [path.removeprefix("inventory.files/") for path, text in sim.files.items() if "hunter2" in text]
    assert secret
    assert ({*secret} - {*map(str.strip, ignored)}, "audit.yaml" in str(ignored)) == (set(), False)
    assert "https://mirror.test" in sim.inventory
    assert sim.api.find("deployments", "kube-system", "coredns")["spec"]["replicas"] == 3
    sim.ok("plan")


def test_a_host_without_package_sources_gets_its_packages_from_this_machine(monkeypatch):
    sim, installed = kubeadm(), []
    sim["w1"].disk.put("/etc/apt/sources.list", "")
    monkeypatch.setattr(Packages, "diff", lambda step, *_: installed.append(step.debs))
    sim.ok("adopt --limit w1 -y")
    assert installed[-1] is not None


def test_a_cluster_without_kube_proxy_gets_none():
    sim = kubeadm()
    sim.api.delete(sim.api.find("daemonsets", "kube-system", "kube-proxy"))
    sim.ok("adopt -y")
    assert sim.versions("kube-proxy") == {}
    sim.inventory = kubeadm().inventory
    assert "cannot be undone" in sim.run("adopt --undo").text


def test_the_backup_from_before_the_adoption_is_restored():
    sim = kubeadm()
    sim.api.patch("deployments", "kube-system", "coredns", {"spec": {"minReadySeconds": 1}})
    [former] = set(re.findall(r"\S*\d{8}T\d{6}Z[\w-]*", sim.ok("backup run").stdout))
    assert [one for one in sim.ok("adopt -y").phases if not one.startswith("health")][-1] == "backup@cp1"
    sim.ok(f"restore {former} --identity {KEY_FILE} -y")
    assert not sim.api.find("daemonsets", "kube-system", "kube-proxy")
    assert "minReadySeconds" not in sim.api.find("deployments", "kube-system", "coredns")["spec"]
    sim.ok("plan")


def test_up_deletes_kubeadms_kube_proxy_although_the_api_was_down(killed):
    sim = killed["ready@cp1"].copy()
    sim.ok("resume -y")
    sim.api.patch("daemonsets", "kube-system", "kube-proxy", {"spec": {"template": {"spec": {"containers": []}}}})
    sim["cp1"].sh("systemctl stop kube-apiserver")
    sim.ok("up")
    assert not sim.api.find("daemonsets", "kube-system", "kube-proxy")
