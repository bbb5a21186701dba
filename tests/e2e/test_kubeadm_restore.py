"""A kubeadm cluster loses its etcd in several ways, and is the same kubeadm cluster afterward."""

import json
import re
import subprocess

import pytest

from tests.support.e2e import foreign
from tests.support.e2e.drilling import REFUSED, drilled
from tests.support.e2e.foreign import IDENTITY
from tests.support.e2e.kubeadm import MANIFESTS, HighlyAvailable
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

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
def testbed(kubeadm_journey: Testbed) -> Testbed:
    kubeadm_journey.run("backup", "run", "--limit", "cp1").expect()
    return kubeadm_journey


def has_config_map(testbed: Testbed, name: str) -> bool:
    return bool(testbed.kubectl(f"get configmap --ignore-not-found {name}", host="cp3"))


def wait_for_empty_member(testbed: Testbed) -> None:
    alone = f"{ETCDCTL} member list | wc -l"
    wait_until(lambda: testbed.ssh("cp1", alone) == "1", seconds=120, what="cp1 starts an empty etcd")


def test_what_would_not_start_again_is_refused_first(testbed: Testbed) -> None:
    key = "/etc/kubernetes/pki/etcd/peer.key"
    testbed.ssh("cp2", f"cp {MANIFESTS}/etcd.yaml {MANIFESTS}/etcd.yaml.bak; mv {key} /root")
    outcome = testbed.run(*RESTORE)
    testbed.ssh("cp2", f"rm {MANIFESTS}/etcd.yaml.bak; mv /root/peer.key {key}")
    outcome.expect(REFUSED, "etcd.yaml.bak would keep", "peer.key is missing")
    testbed.run("recover", "--yes").expect(REFUSED, "etcd has a quorum")
    testbed.run("restore", *IDENTITY, "--dry-run").expect(CHANGES)
    # The kubelet has replaced cp2's etcd pod with that of the copy, and now replaces it again.
    wait_until_healthy(testbed, seconds=180)


def test_all_members_lose_their_data(testbed: Testbed) -> None:
    before = testbed.on_all(FILES, testbed.control_planes)
    foreign.lose_etcd(testbed, testbed.control_planes)
    wait_for_empty_member(testbed)
    testbed.run("status").expect(7, "etcd-emptied", "kbootstrap restore")
    testbed.run("backup", "run").expect(1, "has lost the cluster's data")
    restored = testbed.run(*RESTORE).expect(0, "restored in")
    testbed.note(restored.timing)
    assert "kbootstrap recover" not in restored.text
    assert testbed.on_all(FILES, testbed.control_planes) == before
    assert "MISSING" not in testbed.ssh("cp1", "kubeadm certs check-expiration")
    testbed.run("restore", "--undo", "--yes").expect(REFUSED, "not a quorum")
    testbed.run("backup", "run", "--limit", "cp1").expect()
    foreign.require_intact(testbed)


@pytest.mark.variant("restore")
def test_a_moment_is_restored_by_a_killed_run_and_undone(testbed: Testbed) -> None:
    testbed.change({"backup": {"continuous": True}})
    testbed.run("backup", "run").expect()
    revision = testbed.kubectl("create configmap wanted -o jsonpath={.metadata.resourceVersion}")
    testbed.kubectl("create configmap unwanted")
    restore = (*RESTORE, "--to", f"rev:{revision}", "--no-verify")
    wait_until(lambda: testbed.run(*restore, "--dry-run").code == CHANGES, seconds=120, what="the change is recorded")
    testbed.kill_after(restore, "move etcd's data")
    with testbed.without_power("cp2"):
        testbed.run("status").expect(7, "restore")
    testbed.run("resume", "--yes", "--", *IDENTITY).expect()
    assert (has_config_map(testbed, "wanted"), has_config_map(testbed, "unwanted")) == (True, False)
    testbed.note(testbed.run("restore", "--undo", "--yes").expect(0, "rolled back").timing)
    assert has_config_map(testbed, "unwanted")
    testbed.change({"backup": {"continuous": None}})
    testbed.run("backup", "run").expect()
    foreign.require_intact(testbed)


@pytest.mark.variant("members")
def test_recover_ignores_the_first_member_that_restarted_empty(testbed: Testbed) -> None:
    testbed.kubectl("create configmap newer")
    foreign.lose_etcd(testbed, ["cp1", "cp2"])
    wait_for_empty_member(testbed)
    testbed.run("status").expect(7, "etcd-emptied", "`kbootstrap recover`")
    testbed.run("recover", "--yes", "--no-verify").expect(0, "recovered from cp3")
    assert has_config_map(testbed, "newer")
    foreign.require_intact(testbed)


@pytest.mark.variant("restore")
@pytest.mark.parametrize("name", ["quorum-loss-restore", "quorum-loss-recover"])
def test_the_drills_of_quorum_loss(testbed: Testbed, name: str) -> None:
    outcome, [result] = drilled(testbed, name, options=IDENTITY)
    assert result["recovery"] is not None, outcome.text[-4000:]
    foreign.require_intact(testbed)


@pytest.mark.variant("restore")
def test_the_runbook_works_without_kbootstrap(testbed: Testbed) -> None:
    backup = json.loads(testbed.run("backup", "run", "--limit", "cp1", "--json").expect().out)["cp1"]
    testbed.kubectl("create configmap by-hand")
    section = testbed.run("backup", "runbook").expect().out.partition("## 5.")[2]
    _, stop, *members, start = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    fetch = f"ssh -F {testbed.lab.ssh_config} cp1 cat /var/lib/kbootstrap/backups/{backup}.tar.age"
    subprocess.run(["sh", "-c", f"{fetch} | age -d -i backup.key | tar -x etcd.db"], cwd=testbed.directory, check=True)
    testbed.on_all(f"{stop}while pgrep -x 'etcd|kube-apiserver'; do sleep 1; done", testbed.control_planes, timeout=120)
    for host, script in zip(testbed.control_planes, members, strict=True):
        HighlyAvailable(testbed).send(host, testbed.directory / "etcd.db", f"set -e; cat >etcd.db\n{script}")
    testbed.on_all(start)
    wait_until_healthy(testbed, seconds=180)
    assert not has_config_map(testbed, "by-hand")


@pytest.mark.variant("members")
def test_one_member_rejoins_by_the_advice_of_status(testbed: Testbed) -> None:
    foreign.lose_etcd(testbed, ["cp2"])
    wait_until(lambda: "kubeadm join phase" in testbed.run("status").text, seconds=60, what="status advises a rejoin")
    stop, reset, join = re.findall(r"`((?:mv|kubeadm) [^`]+)`", testbed.run("status", "--json").out)[:3]
    testbed.ssh("cp2", f"set -e; {stop}; sleep 30; {reset}; {join}; pkill -KILL kube-apiserver || true", timeout=300)
    wait_until_healthy(testbed, seconds=180)


@pytest.mark.variant("members")
def test_members_that_were_restored_alone_become_one_cluster(testbed: Testbed) -> None:
    """The usual mistake of a restore by hand: https://github.com/kubernetes/kubeadm/issues/2641."""
    testbed.on_all(f"{ETCDCTL} snapshot save /root/etcd.db", testbed.control_planes)
    testbed.on_all(RESTORE_ALONE, testbed.control_planes, timeout=120)
    wait_until(lambda: "etcd-split" in testbed.run("status").text, seconds=180, what="status reports the split")
    [restore] = json.loads(testbed.run("status", "--json").out)["problems"][0]["commands"]
    testbed.run(*restore, *IDENTITY, "--yes", "--no-verify").expect(0, "restored in")
    assert len(testbed.ssh("cp3", f"{ETCDCTL} member list").splitlines()) == 3
    foreign.require_intact(testbed)


def test_two_hosts_are_lost_and_kubeadm_joins_them_again(testbed: Testbed) -> None:
    testbed.kubectl("create configmap newest")
    testbed.on_all(
        f"systemctl stop kubelet; rm {MANIFESTS}/*; sync", ["cp1", "cp2"]
    )  # their old cluster must not return
    with testbed.without_power("cp1"), testbed.without_power("cp2"):
        recover = ("recover", "--without", "cp1", "--without", "cp2", "--yes", "--no-verify")
        testbed.note(testbed.run(*recover).expect(0, "recovered from cp3", "Add them with kubeadm").timing)
    assert has_config_map(testbed, "newest")
    for host in ("cp1", "cp2"):
        HighlyAvailable(testbed).join_again(host, via="cp3")
    assert "MISSING" not in testbed.ssh("cp3", "kubeadm certs check-expiration | grep -v super-admin")
    assert len(testbed.ssh("cp3", f"{ETCDCTL} member list").splitlines()) == 3
