"""A kubeadm cluster loses its etcd in several ways, and is the same kubeadm cluster afterward."""

import json
import re
import subprocess

import pytest

from tests.e2e import foreign
from tests.e2e.bed import CHANGES, Bed
from tests.e2e.conftest import wait_until
from tests.e2e.drilling import REFUSED, drilled
from tests.e2e.foreign import IDENTITY
from tests.e2e.kubeadm import MANIFESTS, HighlyAvailable

RESTORE = ("restore", *IDENTITY, "--yes")
ETCDCTL = "/opt/kbootstrap/libexec/etcdctl"
FILES = "find /etc/kubernetes /etc/encryption /etc/systemd/system -type f -exec md5sum {} + | sort"
RESTORE_ALONE = f"""\
set -e; mkdir /root/stopped; mv {MANIFESTS}/*.yaml /root/stopped
while pgrep -x 'etcd|kube-apiserver'; do sleep 1; done
rm -r /var/lib/etcd/member
/opt/kbootstrap/libexec/etcdutl snapshot restore /root/etcd.db --data-dir=/root/stopped/data
mv /root/stopped/data/member /var/lib/etcd; mv /root/stopped/*.yaml {MANIFESTS}; rm -r /root/stopped /root/etcd.db"""


@pytest.fixture(scope="module")
def bed(kubeadm_journey: Bed) -> Bed:
    kubeadm_journey.run("backup", "run", "--limit", "cp1").expect()
    return kubeadm_journey


def has_config_map(bed: Bed, name: str) -> bool:
    return bool(bed.kubectl(f"get configmap --ignore-not-found {name}", host="cp3"))


def wait_for_empty_member(bed: Bed) -> None:
    alone = f"{ETCDCTL} member list | wc -l"
    wait_until(lambda: bed.ssh("cp1", alone) == "1", seconds=120, what="cp1 starts an empty etcd")


def test_what_would_not_start_again_is_refused_first(bed: Bed) -> None:
    key = "/etc/kubernetes/pki/etcd/peer.key"
    bed.ssh("cp2", f"cp {MANIFESTS}/etcd.yaml {MANIFESTS}/etcd.yaml.bak; mv {key} /root")
    outcome = bed.run(*RESTORE)
    bed.ssh("cp2", f"rm {MANIFESTS}/etcd.yaml.bak; mv /root/peer.key {key}")
    outcome.expect(REFUSED, "etcd.yaml.bak would keep", "peer.key is missing")
    bed.run("recover", "--yes").expect(REFUSED, "etcd has a quorum")
    bed.run("restore", *IDENTITY, "--dry-run").expect(CHANGES)


def test_all_members_lose_their_data(bed: Bed) -> None:
    before = bed.on_all(FILES, bed.control_planes)
    foreign.lose_etcd(bed, bed.control_planes)
    wait_for_empty_member(bed)
    bed.run("status").expect(7, "etcd-emptied", "kbootstrap restore")
    bed.run("backup", "run").expect(1, "has lost the cluster's data")
    restored = bed.run(*RESTORE).expect(0, "restored in")
    bed.note(restored.timing)
    assert "kbootstrap recover" not in restored.text
    assert bed.on_all(FILES, bed.control_planes) == before
    assert "MISSING" not in bed.ssh("cp1", "kubeadm certs check-expiration")
    bed.run("restore", "--undo", "--yes").expect(REFUSED, "not a quorum")
    bed.run("backup", "run", "--limit", "cp1").expect()
    foreign.require_intact(bed)


@pytest.mark.variant("restore")
def test_a_moment_is_restored_by_a_killed_run_and_undone(bed: Bed) -> None:
    bed.change({"backup": {"continuous": True}})
    bed.run("backup", "run").expect()
    revision = bed.kubectl("create configmap wanted -o jsonpath={.metadata.resourceVersion}")
    bed.kubectl("create configmap unwanted")
    restore = (*RESTORE, "--to", f"rev:{revision}", "--no-verify")
    wait_until(lambda: bed.run(*restore, "--dry-run").code == CHANGES, seconds=120, what="the change is recorded")
    bed.kill_after(restore, "move etcd's data")
    with bed.without_power("cp2"):
        bed.run("status").expect(7, "restore")
    bed.run("resume", "--yes", "--", *IDENTITY).expect()
    assert (has_config_map(bed, "wanted"), has_config_map(bed, "unwanted")) == (True, False)
    bed.note(bed.run("restore", "--undo", "--yes").expect(0, "rolled back").timing)
    assert has_config_map(bed, "unwanted")
    bed.change({"backup": {"continuous": None}})
    bed.run("backup", "run").expect()
    foreign.require_intact(bed)


@pytest.mark.variant("members")
def test_recover_ignores_the_first_member_that_restarted_empty(bed: Bed) -> None:
    bed.kubectl("create configmap newer")
    foreign.lose_etcd(bed, ["cp1", "cp2"])
    wait_for_empty_member(bed)
    bed.run("status").expect(7, "etcd-emptied", "`kbootstrap recover`")
    bed.run("recover", "--yes", "--no-verify").expect(0, "recovered from cp3")
    assert has_config_map(bed, "newer")
    foreign.require_intact(bed)


@pytest.mark.variant("restore")
@pytest.mark.parametrize("name", ["quorum-loss-restore", "quorum-loss-recover"])
def test_the_drills_of_quorum_loss(bed: Bed, name: str) -> None:
    outcome, [result] = drilled(bed, name, options=IDENTITY)
    assert result["recovery"] is not None, outcome.text[-4000:]
    foreign.require_intact(bed)


@pytest.mark.variant("restore")
def test_the_runbook_works_without_kbootstrap(bed: Bed) -> None:
    backup = json.loads(bed.run("backup", "run", "--limit", "cp1", "--json").expect().out)["cp1"]
    bed.kubectl("create configmap by-hand")
    section = bed.run("backup", "runbook").expect().out.partition("## 5.")[2]
    _, stop, *members, start = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    fetch = f"ssh -F {bed.lab.ssh_config} cp1 cat /var/lib/kbootstrap/backups/{backup}.tar.age"
    subprocess.run(["sh", "-c", f"{fetch} | age -d -i backup.key | tar -x etcd.db"], cwd=bed.directory, check=True)
    bed.on_all(f"{stop}while pgrep -x 'etcd|kube-apiserver'; do sleep 1; done", bed.control_planes, timeout=120)
    for host, script in zip(bed.control_planes, members, strict=True):
        HighlyAvailable(bed).send(host, bed.directory / "etcd.db", f"set -e; cat >etcd.db\n{script}")
    bed.on_all(start)
    wait_until(lambda: bed.run("status").code == 0, seconds=180, what="status is healthy")
    assert not has_config_map(bed, "by-hand")


@pytest.mark.variant("members")
def test_one_member_rejoins_by_the_advice_of_status(bed: Bed) -> None:
    foreign.lose_etcd(bed, ["cp2"])
    wait_until(lambda: "kubeadm join phase" in bed.run("status").text, seconds=60, what="status advises a rejoin")
    stop, reset, join = re.findall(r"`((?:mv|kubeadm) [^`]+)`", bed.run("status", "--json").out)[:3]
    bed.ssh("cp2", f"set -e; {stop}; sleep 30; {reset}; {join}; pkill -KILL kube-apiserver || true", timeout=300)
    wait_until(lambda: bed.run("status").code == 0, seconds=180, what="status is healthy")


@pytest.mark.variant("members")
def test_members_that_were_restored_alone_become_one_cluster(bed: Bed) -> None:
    """The usual mistake of a restore by hand: https://github.com/kubernetes/kubeadm/issues/2641."""
    bed.on_all(f"{ETCDCTL} snapshot save /root/etcd.db", bed.control_planes)
    bed.on_all(RESTORE_ALONE, bed.control_planes, timeout=120)
    wait_until(lambda: "etcd-split" in bed.run("status").text, seconds=180, what="status reports the split")
    [restore] = json.loads(bed.run("status", "--json").out)["problems"][0]["commands"]
    bed.run(*restore, *IDENTITY, "--yes", "--no-verify").expect(0, "restored in")
    assert len(bed.ssh("cp3", f"{ETCDCTL} member list").splitlines()) == 3
    foreign.require_intact(bed)


def test_two_hosts_are_lost_and_kubeadm_joins_them_again(bed: Bed) -> None:
    bed.kubectl("create configmap newest")
    bed.on_all(f"systemctl stop kubelet; rm {MANIFESTS}/*; sync", ["cp1", "cp2"])  # their old cluster must not return
    with bed.without_power("cp1"), bed.without_power("cp2"):
        recover = ("recover", "--without", "cp1", "--without", "cp2", "--yes", "--no-verify")
        bed.note(bed.run(*recover).expect(0, "recovered from cp3", "Add them with kubeadm").timing)
    assert has_config_map(bed, "newest")
    for host in ("cp1", "cp2"):
        HighlyAvailable(bed).join_again(host, via="cp3")
    assert "MISSING" not in bed.ssh("cp3", "kubeadm certs check-expiration | grep -v super-admin")
    assert len(bed.ssh("cp3", f"{ETCDCTL} member list").splitlines()) == 3
