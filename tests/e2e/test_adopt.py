"""A kubeadm cluster is taken over under probes, handed back, taken over again, restored and upgraded."""

import json

import pytest
import yaml

from tests.support.e2e import foreign
from tests.support.e2e.applications import deploy
from tests.support.e2e.drilling import REFUSED
from tests.support.e2e.foreign import IDENTITY
from tests.support.e2e.kubeadm import MANIFESTS
from tests.support.e2e.measured import unnoticed
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.versions import NEWER
from tests.support.e2e.waiting import wait_until, wait_until_healthy

TUNE_CONTAINERD = """\
mkdir -p /etc/containerd/certs.d/images.test
echo "[host.'https://mirror.test']" >/etc/containerd/certs.d/images.test/hosts.toml
sed -i '/max_container_log_line_size/s/=.*/= 32768/' /etc/containerd/config.toml
systemctl restart containerd"""
TUNE_DNS = """\
kubectl -n kube-system get configmap coredns -o yaml |
  sed 's/^\\( *\\)errors$/&\\n\\1bufsize 1200/' | kubectl replace -f -
kubectl -n kube-system patch deployment coredns -p '{"spec": {"revisionHistoryLimit": 7}}'"""


@pytest.fixture(scope="module")
def testbed(kubeadm_journey: Testbed) -> Testbed:
    kubeadm_journey.ssh("w1", TUNE_CONTAINERD)
    kubeadm_journey.ssh("cp1", TUNE_DNS)
    deploy(kubeadm_journey)
    return kubeadm_journey


@pytest.fixture(scope="module", autouse=True)
def backup(testbed: Testbed) -> str:
    """The ID of the rehearsed backup that `adopt` requires."""
    taken = json.loads(testbed.run("backup", "run", "--limit", "cp1", "--json").expect().out)["cp1"]
    testbed.run("backup", "rehearse", taken, *IDENTITY).expect()
    return str(taken)


def test_the_plan_carries_over_or_lists_tuned_settings(testbed: Testbed) -> None:
    before = foreign.checksums(testbed)
    plan = json.loads(testbed.run("adopt", "--dry-run", "--json").expect(CHANGES).out)
    assert foreign.checksums(testbed) ^ before == set()
    inventory, listed = yaml.safe_load(plan["inventory"]), "\n".join(plan["summary"])
    testbed.note(listed)
    assert inventory["dns"]["plugins"] == {"bufsize": ["1200"]}
    assert inventory["hosts"]["w1"]["containerd"]["registries"] == {"images.test": {"mirrors": ["https://mirror.test"]}}
    assert "- Deployment revisionHistoryLimit: 7" in listed
    assert "max_container_log_line_size" not in listed


def test_adopt_is_killed_and_undone(testbed: Testbed) -> None:
    files = (
        f"cat {MANIFESTS}/* /etc/kubernetes/*.conf /var/lib/kubelet/config.yaml"
        " $(find /etc/containerd -name '*.toml' | sort) | md5sum"
    )
    before = testbed.on_all(files, testbed.nodes)
    with unnoticed(testbed, "two hosts there and back"):
        testbed.kill_after(("adopt", "--limit", "w1", "--limit", "cp2"), "stop the static pods etcd")
        wait_until(
            lambda: testbed.run("adopt", "--undo", "--dry-run").code == CHANGES, seconds=60, what="the lock is free"
        )
        testbed.run("adopt", "--limit", "cp2").expect(0, "kubeadm still has cp1, cp3, w2")
        assert testbed.ssh("cp2", "systemctl is-active etcd kube-apiserver").split() == ["active"] * 2
        assert "adoption: it has begun on cp2, w1, and is not finished" in foreign.weak_points(testbed)
        testbed.run("adopt", "--undo").expect()
    assert testbed.on_all(files, testbed.nodes) == before
    assert set(testbed.on_all("readlink /proc/$(systemctl show -P MainPID kubelet)/exe", testbed.nodes).values()) == {
        "/usr/bin/kubelet"
    }
    wait_until_healthy(testbed, seconds=60)


def test_adopt_fails_no_request_of_an_application(testbed: Testbed) -> None:
    token = testbed.kubectl("create token default")
    with unnoticed(testbed, "adopt"):
        testbed.run("adopt", "--yes", timeout=1500).expect(0, "kbootstrap manages")
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    assert (
        testbed.ssh("cp1", "kubectl create -f - -o jsonpath={.status.authenticated}", stdin=json.dumps(review))
        == "true"
    )
    assert "ServiceAccount" in testbed.kubectl("get clusterrolebinding flannel -o jsonpath={.subjects}")
    settings = yaml.safe_load(testbed.inventory.read_text())["kube_apiserver"]
    assert (settings["extra_sans"], settings["extra_args"]["event-ttl"]) == (["api.example.com"], "2h")
    assert testbed.kubectl("get secret precious -o jsonpath={.data.key}") == "dmFsdWU="
    assert "max_container_log_line_size = 32768" in testbed.ssh("w1", "/proc/$(pgrep -nx containerd)/exe config dump")
    assert "bufsize 1200" in testbed.kubectl("-n kube-system get configmap coredns -o yaml")
    assert "gitVersion" in testbed.ssh("cp1", "curl --silent --insecure https://localhost:6443/version")
    testbed.require_converged()
    testbed.run("adopt", "--undo").expect(REFUSED, "cannot be undone")
    testbed.run("adopt").expect(0, "Nothing to adopt")


def test_the_backup_from_before_the_adoption_is_restored(testbed: Testbed, backup: str) -> None:
    testbed.note(
        testbed.run("restore", backup, *IDENTITY, "--yes", "--no-verify", timeout=900).expect(0, "restored in").timing
    )
    left = "-n kube-system get daemonsets,pods -l k8s-app=kube-proxy -o name"
    wait_until(lambda: not testbed.kubectl(left), seconds=60, what="kubeadm's kube-proxy is gone")
    foreign.require_intact(testbed)
    testbed.require_converged()


def test_adopted_it_is_verified_and_upgraded(testbed: Testbed) -> None:
    testbed.run("verify").expect()
    testbed.run("upgrade", "--to", NEWER, "--no-probes", timeout=1500).expect(0, f"runs Kubernetes {NEWER}")
    testbed.require_converged()


def test_a_removed_host_has_kubeadms_files_again(testbed: Testbed) -> None:
    inventory = testbed.inventory.read_text()
    testbed.run("node", "remove", "w2", "--yes", "--no-verify").expect()
    assert "/usr/bin/kubelet --bootstrap-kubeconfig" in testbed.ssh("w2", "systemctl show -P ExecStart kubelet")
    testbed.ssh("w2", "/opt/cni/bin/bridge && systemctl start containerd && crictl info")
    removed = testbed.inventory.read_text()
    testbed.inventory.write_text(inventory)
    refusal = testbed.run("up", "--revert")
    testbed.inventory.write_text(removed)
    refusal.expect(REFUSED, "10-kubeadm.conf replaces the command")
