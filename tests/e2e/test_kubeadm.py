"""A kubeadm cluster is discovered, backed up, verified and drilled."""

import base64
import io
import json
import tarfile

import pyrage  # type: ignore[import-untyped]
import pytest

from tests.e2e import foreign
from tests.e2e.bed import Bed
from tests.e2e.conftest import wait_until
from tests.e2e.drilling import MARK, REFUSED, drilled
from tests.e2e.kubeadm import MANIFESTS, PODS, HighlyAvailable
from tests.e2e.versions import DEFAULT, NEWER

DRILLS = (
    *("apiserver-stop", "apiserver-kill", "etcd-leader-kill", "controller-manager-kill", "scheduler-kill"),
    *("network-loss", "control-plane-partition", "control-plane-power-off"),
)


@pytest.fixture(scope="module")
def bed(kubeadm_journey: Bed) -> Bed:
    return kubeadm_journey


def test_discover_and_status_change_no_file(bed: Bed) -> None:
    before = foreign.checksums(bed)
    found = foreign.discover(bed)
    endpoint = {"address": str(bed.spec.vip), "port": 8443, "apiserver_port": 6443}
    assert found["cluster"] == {
        "name": bed.spec.name,
        "kubernetes": DEFAULT,
        "managed_by": "kubeadm",
        "endpoint": endpoint,
    }
    assert found["network"] == {"cni": "none", "pods": PODS, "services": "10.96.0.0/12", "domain": "cluster.local"}
    roles = {name: ["control-plane", "etcd"] if name in bed.control_planes else ["worker"] for name in bed.nodes}
    assert {name: host["roles"] for name, host in found["hosts"].items()} == roles
    assert foreign.weak_points(bed) == ["backups: kbootstrap takes none"]
    bed.run("certs", "check").expect()
    bed.run("certs", "check", "--days", "400").expect(7, "kubeadm certs renew all")
    bed.run("etcd", "status").expect(0, "leader")
    for command in (("up",), ("upgrade", "--to", NEWER), ("reset", "--yes")):
        bed.run(*command).expect(REFUSED, "kubeadm manages", "adopt --dry-run")
    assert foreign.checksums(bed) ^ before == set()
    foreign.add_lab_settings(bed)


def test_a_backup_has_kubeadms_files_and_is_rehearsed(bed: Bed) -> None:
    foreign.enable_backups(bed)
    foreign.back_up_and_restore_a_secret(bed)
    encrypted = base64.b64decode(bed.ssh("cp1", "base64 /var/lib/kbootstrap/backups/*.tar.age"))
    key = pyrage.x25519.Identity.from_str((bed.directory / "backup.key").read_text().strip())
    with (
        tarfile.open(fileobj=io.BytesIO(pyrage.decrypt(encrypted, [key]))) as backup,
        tarfile.open(fileobj=backup.extractfile("keys.tar")) as keys,
    ):
        assert [one.name for one in keys if one.isdir()] == []  # extracting one would change its mode
        client = keys.getmember("./var/lib/kubelet/pki/kubelet-client-current.pem").linkname
        flags, named = "/var/lib/kubelet/kubeadm-flags.env", f"{HighlyAvailable.DIRECTORY}/enc.yaml"
        for path in (f"{MANIFESTS}/etcd.yaml", "/etc/kubernetes/pki/ca.key", client, flags, named):
            assert keys.extractfile(f".{path}").read().decode().strip() == bed.ssh("cp1", f"cat {path}")


def test_a_scheduled_backup_runs_in_its_sandbox(bed: Bed) -> None:
    bed.run("backup", "schedule", "0 3 * * *").expect()
    bed.ssh("cp1", "systemctl start etcd-backup.service")
    assert len(json.loads(bed.run("backup", "list", "--json").expect().out)["backups"]) == 2
    assert "backups: they are not scheduled" not in foreign.weak_points(bed)


def test_without_managed_by_nothing_is_installed_or_reset(bed: Bed) -> None:
    bed.change({"cluster": {"managed_by": None}})
    bed.run("up").expect(REFUSED, "belongs to a kubeadm or kubespray cluster")
    bed.run("reset", "--yes").expect(REFUSED, "kubeadm or kubespray has installed")
    bed.run("adopt", "--yes").expect(REFUSED, "add `managed_by: kubeadm` again")
    bed.change({"cluster": {"managed_by": "kubeadm"}})


def test_verify_and_defrag(bed: Bed) -> None:
    bed.run("verify").expect(0, "kubeadm manages this cluster")
    bed.run("etcd", "defrag").expect(0, "defragmented")


def test_status_finds_a_missing_static_pod(bed: Bed) -> None:
    bed.ssh("cp2", f"mv {MANIFESTS}/kube-scheduler.yaml /root")
    wait_until(lambda: bed.run("status").code == 7, seconds=60, what="status reports the scheduler")
    assert "kbootstrap up" not in bed.run("status").expect(7, "kube-scheduler", f"belongs in {MANIFESTS}").text
    bed.ssh("cp2", f"mv /root/kube-scheduler.yaml {MANIFESTS}")
    wait_until(lambda: bed.run("status").code == 0, seconds=60, what="status is healthy")


def test_status_finds_dropped_pod_traffic(bed: Bed) -> None:
    foreign.status_finds_dropped_pod_traffic(bed)


@pytest.mark.variant("drill")
@pytest.mark.parametrize("name", DRILLS)
def test_drills_measure_and_undo(bed: Bed, name: str) -> None:
    """The budgets are those of kbootstrap's own clusters, so a drill may fail; but it must measure."""
    outcome, [result] = drilled(bed, name)
    assert result["verdict"] in ("passed", "failed"), outcome.text[-4000:]
    assert None not in (result["recovery"], *(one["seconds"] for one in result["measured"])), result["problems"]
    assert set(bed.on_all(MARK).values()) == {""}


def test_drills_that_wipe_a_member_are_refused(bed: Bed) -> None:
    bed.run("drill", "run", "etcd-member-wipe").expect(REFUSED, "only kubeadm can add again")
