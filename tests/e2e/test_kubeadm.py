"""A kubeadm cluster is discovered, backed up, verified and drilled."""

import base64
import io
import json
import tarfile

import pyrage  # type: ignore[import-untyped]
import pytest

from tests.support.e2e import foreign
from tests.support.e2e.drilling import MARK, REFUSED, drilled
from tests.support.e2e.kubeadm import MANIFESTS, PODS, HighlyAvailable
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import DEFAULT, NEWER
from tests.support.e2e.waiting import wait_until, wait_until_healthy

DRILLS = (
    *("apiserver-stop", "apiserver-kill", "etcd-leader-kill", "controller-manager-kill", "scheduler-kill"),
    *("network-loss", "control-plane-partition", "control-plane-power-off"),
)


@pytest.fixture(scope="module")
def testbed(kubeadm_journey: Testbed) -> Testbed:
    return kubeadm_journey


def test_discover_and_status_change_no_file(testbed: Testbed) -> None:
    before = foreign.checksums(testbed)
    found = foreign.discover(testbed)
    endpoint = {"address": str(testbed.spec.vip), "port": 8443, "apiserver_port": 6443}
    assert found["cluster"] == {
        "name": testbed.spec.name,
        "kubernetes": DEFAULT,
        "managed_by": "kubeadm",
        "endpoint": endpoint,
    }
    assert found["network"] == {"cni": "none", "pods": PODS, "services": "10.96.0.0/12", "domain": "cluster.local"}
    roles = {
        name: ["control-plane", "etcd"] if name in testbed.control_planes else ["worker"] for name in testbed.nodes
    }
    assert {name: host["roles"] for name, host in found["hosts"].items()} == roles
    assert foreign.weak_points(testbed) == ["backups: kbootstrap takes none"]
    testbed.run("certs", "check").expect()
    testbed.run("certs", "check", "--minimum-days", "400").expect(7, "kubeadm certs renew all")
    testbed.run("etcd", "status").expect(0, "leader")
    for command in (("up",), ("upgrade", "--to", NEWER), ("reset", "--yes")):
        testbed.run(*command).expect(REFUSED, "kubeadm manages", "adopt --dry-run")
    assert foreign.checksums(testbed) ^ before == set()
    foreign.add_lab_settings(testbed)


def test_a_backup_has_kubeadms_files_and_is_rehearsed(testbed: Testbed) -> None:
    foreign.enable_backups(testbed)
    foreign.back_up_and_restore_a_secret(testbed)
    encrypted = base64.b64decode(testbed.ssh("cp1", "base64 /var/lib/kbootstrap/backups/*.tar.age"))
    key = pyrage.x25519.Identity.from_str((testbed.directory / "backup.key").read_text().strip())
    with (
        tarfile.open(fileobj=io.BytesIO(pyrage.decrypt(encrypted, [key]))) as backup,
        tarfile.open(fileobj=backup.extractfile("keys.tar")) as keys,
    ):
        assert [one.name for one in keys if one.isdir()] == []  # extracting one would change its mode
        client = keys.getmember("./var/lib/kubelet/pki/kubelet-client-current.pem").linkname
        flags, named = "/var/lib/kubelet/kubeadm-flags.env", f"{HighlyAvailable.DIRECTORY}/enc.yaml"
        for path in (f"{MANIFESTS}/etcd.yaml", "/etc/kubernetes/pki/ca.key", client, flags, named):
            assert keys.extractfile(f".{path}").read().decode().strip() == testbed.ssh("cp1", f"cat {path}")


def test_a_scheduled_backup_runs_in_its_sandbox(testbed: Testbed) -> None:
    testbed.run("backup", "schedule", "0 3 * * *").expect()
    testbed.ssh("cp1", "systemctl start etcd-backup.service")
    assert len(json.loads(testbed.run("backup", "list", "--json").expect().out)["backups"]) == 2
    assert "backups: they are not scheduled" not in foreign.weak_points(testbed)


def test_without_managed_by_nothing_is_installed_or_reset(testbed: Testbed) -> None:
    testbed.change({"cluster": {"managed_by": None}})
    testbed.run("up").expect(REFUSED, "belongs to a kubeadm or kubespray cluster")
    testbed.run("reset", "--yes").expect(REFUSED, "kubeadm or kubespray has installed")
    testbed.run("adopt", "--yes").expect(REFUSED, "add `managed_by: kubeadm` again")
    testbed.change({"cluster": {"managed_by": "kubeadm"}})


def test_verify_and_defrag(testbed: Testbed) -> None:
    testbed.run("verify").expect(0, "kubeadm manages this cluster")
    testbed.run("etcd", "defrag").expect(0, "defragmented")


def test_status_finds_a_missing_static_pod(testbed: Testbed) -> None:
    testbed.ssh("cp2", f"mv {MANIFESTS}/kube-scheduler.yaml /root")
    wait_until(lambda: testbed.run("status").code == 7, seconds=60, what="status reports the scheduler")
    assert "kbootstrap up" not in testbed.run("status").expect(7, "kube-scheduler", f"belongs in {MANIFESTS}").text
    testbed.ssh("cp2", f"mv /root/kube-scheduler.yaml {MANIFESTS}")
    wait_until_healthy(testbed, seconds=60)


def test_status_finds_dropped_pod_traffic(testbed: Testbed) -> None:
    foreign.status_finds_dropped_pod_traffic(testbed)


@pytest.mark.variant("drill")
@pytest.mark.parametrize("name", DRILLS)
def test_drills_measure_and_undo(testbed: Testbed, name: str) -> None:
    """The budgets are those of kbootstrap's own clusters, so a drill may fail; but it must measure."""
    outcome, [result] = drilled(testbed, name)
    assert result["verdict"] in ("passed", "failed"), outcome.text[-4000:]
    assert None not in (result["recovery"], *(one["seconds"] for one in result["measured"])), result["problems"]
    assert set(testbed.on_all(MARK).values()) == {""}


def test_drills_that_wipe_a_member_are_refused(testbed: Testbed) -> None:
    testbed.run("drill", "run", "etcd-member-wipe").expect(REFUSED, "only kubeadm can add again")
