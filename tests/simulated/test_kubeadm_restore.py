"""`restore`, its undo and `recover` on a cluster that kubeadm manages."""

import pytest

from tests.support.simulated.clusters import KEY_FILE
from tests.support.simulated.kubeadm import kubeadm
from tests.support.simulated.outcomes import unfinished
from tests.support.simulated.world.controllers import MANIFESTS

pytestmark = pytest.mark.long

RESTORE = f"restore -y --no-verify --identity {KEY_FILE}"


@pytest.fixture
def sim():
    made = kubeadm()
    made.api.patch("configmaps", "default", "later", {})
    return made


def state(sim):
    """Whether etcd has what was written after the backup, and kubeadm's files."""
    disk = sim["cp1"].disk
    files = {path: disk.text(path) for path in (*disk.glob(f"{MANIFESTS}/*"), *disk.glob("/etc/kubernetes/pki/*.*"))}
    assert (sim["cp1"].running("etcd").unit, unfinished(sim)) == ("etcd.yaml", [])
    assert sim["w1"].running("kubelet")
    return bool(sim.api.find("configmaps", "default", "later")), files


def test_a_restore_and_its_undo_leave_kubeadms_files_alone(sim):
    _, files = state(sim)
    sim.ok(RESTORE)
    assert state(sim) == (False, files)
    sim.ok("restore --undo -y --no-verify")
    assert state(sim) == (True, files)


@pytest.mark.parametrize("point", ["fence@cp1", "aside@cp1", "etcd@cp1", "unfence@cp1"])
def test_a_killed_restore_is_resumed_or_rolled_back(sim, point):
    (_, files), killed = state(sim), {}
    sim.ok(RESTORE, after_phase=lambda at: killed.setdefault(at, sim.as_if_killed()))
    resumed, undone = killed[point], killed[point].copy()
    resumed.ok(f"resume -y -- --identity {KEY_FILE}")
    undone.ok("resume -y --rollback")
    assert (state(resumed), state(undone)) == ((False, files), (True, files))


def test_a_repeated_restore_keeps_the_writes_since_the_api_has_started(sim):
    _, files = state(sim)
    sim.run(RESTORE, kill="dns")
    sim.api.patch("configmaps", "default", "later", {})
    assert "keeps all writes since" in sim.ok(RESTORE).text
    assert state(sim) == (True, files)


@pytest.mark.parametrize(
    ("damage", "text"),
    [
        (f"echo 'metadata: {{name: etcd}}' >{MANIFESTS}/etcd.yaml.bak", "etcd.yaml.bak would keep"),
        (f"mv {MANIFESTS}/kube-scheduler.yaml /root", "kube-scheduler: there is no valid manifest"),
        (f"rm {MANIFESTS}/*", "remove `cluster.managed_by`"),
        (": >/etc/kubernetes/pki/sa.key", "sa.key is missing or empty"),
    ],
)
def test_what_would_not_start_again_is_refused(sim, damage, text):
    sim["cp1"].sh(damage)
    before, done = sim.copy(), sim.run(RESTORE)
    assert (done.code, text in done.text, sim.changes_since(before)) == (5, True, []), done


def test_expired_certificates_are_renewed_first(sim):
    sim.world.now += 400 * 86400
    done = sim.run(RESTORE)
    assert (done.code, "apiserver.crt expired" in done.text, "kubeadm certs renew" in done.text) == (5, True, True), (
        done
    )


def test_a_partly_adopted_cluster_is_restored(sim):
    sim.ok("adopt --limit cp1")
    sim["cp1"].sh("systemctl stop etcd; rm -r /var/lib/etcd/member")
    sim.ok(RESTORE)
    assert (sim["cp1"].running("etcd").unit, sim.api.find("configmaps", "default", "later")) == ("etcd.service", None)
