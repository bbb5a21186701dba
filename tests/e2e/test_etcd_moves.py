"""etcd is repaired after an alarm or damage, and moves to its own hosts and back while clients read and write."""

import json

import pytest

from tests.support.e2e.journey import QUOTA
from tests.support.e2e.measured import under_probes
from tests.support.e2e.members import voters
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

STACKED, DEDICATED = ["cp1", "cp2", "cp3"], ["etcd1", "etcd2", "etcd3"]
DATA = "/var/lib/etcd"
REMOVED = "remove the etcd member"


def require_members(testbed: Testbed, hosts: list[str]) -> None:
    """Assert that these hosts are the voters, there is no alarm, and the initial data is intact."""
    assert voters(testbed, hosts[0]) == hosts
    assert testbed.ssh(hosts[0], "etcdctl alarm list") == ""
    assert testbed.kubectl("get configmap first --output=jsonpath={.data.kept}") == "yes"
    testbed.require_converged()


@pytest.fixture(scope="module")
def testbed(hosts_journey: Testbed) -> Testbed:
    hosts_journey.kubectl("create configmap first --from-literal=kept=yes")
    return hosts_journey


def test_etcd_moves_to_its_own_hosts_and_back(testbed: Testbed) -> None:
    six = testbed.with_hosts(etcd=3)
    due = six.plan()
    assert all({REMOVED, "restart kube-apiserver.service"} <= {*due[name]} for name in STACKED), due
    assert all("join etcd as a learner" in due[name] for name in DEDICATED), due
    six.run("up", "--limit", "etcd").expect(5, "also needs cp1, cp2, cp3")

    with under_probes(six):
        for moment in ("start etcd.service", "restart kube-apiserver", "its etcd member is removed"):
            six.kill_after(["up"], moment)
        six.run("up").expect(0, "is ready")
    require_members(six, DEDICATED)
    assert set(six.on_all(f"ls {DATA}/removed-*/member", STACKED).values()) == {"snap\nwal"}
    active = six.on_all("systemctl is-active etcd etcd-backup.timer | sort -u", [*STACKED, *DEDICATED])
    assert active == {**dict.fromkeys(STACKED, "inactive"), **dict.fromkeys(DEDICATED, "active")}

    testbed.write({})
    testbed.run("up").expect(5, "older than the cluster")
    testbed.run("up", "--revert").expect(5, "would start a new, empty etcd", "kbootstrap node remove")

    six.write({})
    remove = ["node", "remove", *DEDICATED, "--yes", "--no-verify"]
    with under_probes(six):
        six.kill_after(remove, "its etcd member is removed")
        six.note(six.run(*remove).expect(0, "etcd moves to cp1, cp2, cp3").timing)
    require_members(testbed, STACKED)
    assert set(testbed.on_all("systemctl is-active etcd-backup.timer", STACKED).values()) == {"active"}
    for name in DEDICATED:
        six.lab.power_off(name)


@pytest.mark.variant("repair")
def test_up_raises_the_quota_and_disarms_nospace(testbed: Testbed) -> None:
    fill = "head -c 1000000 /dev/urandom | etcdctl --command-timeout=60s put /filler/$n"
    testbed.ssh("cp1", f"for n in $(seq 100); do {fill} || break; done", timeout=300)
    assert "NOSPACE" in testbed.ssh("cp1", "etcdctl alarm list")
    testbed.run("up").expect(5, "quota_bytes")
    testbed.change({"etcd": {"quota_bytes": 4 * QUOTA}})
    testbed.run("up").expect(0, "is ready")
    require_members(testbed, STACKED)
    assert testbed.ssh("cp1", "/opt/kbootstrap/libexec/kube-endpoint show | cut -f2").split() == ["in"] * 3


@pytest.mark.variant("repair")
def test_a_diverged_member_is_replaced(testbed: Testbed) -> None:
    testbed.ssh("cp1", "etcdctl put /canary $(printf 'canary-0%.0s' $(seq 2000)) && sleep 2")
    database = f"{DATA}/member/snap/db"
    overwrite = f"printf X | dd of={database} bs=1 seek=$at conv=notrunc status=none"
    testbed.ssh("cp3", f"for at in $(grep -abEo '(canary-0){{2000}}' {database} | cut -d: -f1); do {overwrite}; done")
    revision = json.loads(testbed.ssh("cp1", "etcdctl put /other 1 --write-out=json"))["header"]["revision"]
    testbed.ssh("cp1", f"etcdctl compaction {revision}")
    wait_until(lambda: "CORRUPT" in testbed.ssh("cp1", "etcdctl alarm list"), seconds=120, what="etcd raises its alarm")
    advice = "kbootstrap node replace cp3 --force"
    testbed.run("up").expect(5, advice)
    testbed.run("node", "replace", "cp1", "--force", "--yes").expect(5, advice)
    testbed.note(testbed.run(*advice.split()[1:], "--yes", "--no-verify").expect().timing)
    require_members(testbed, STACKED)
    assert testbed.ssh("cp3", "etcdctl get /canary --consistency=s | grep -c X || :") == "0"


@pytest.mark.variant("repair")
def test_a_rolled_back_member_is_replaced(testbed: Testbed) -> None:
    testbed.ssh(
        "cp1",
        f"cd {DATA} && systemctl stop etcd && cp -a member copy && systemctl start etcd && etcdctl put /later 1 &&"
        " systemctl stop etcd && rm -r member && mv copy member && systemctl start --no-block etcd",
        timeout=240,
    )
    panics = "journalctl --unit=etcd | grep -c 'out of range' || :"
    wait_until(lambda: testbed.ssh("cp1", panics) != "0", seconds=60, what="etcd panics")
    testbed.run("node", "replace", "cp1", "--yes").expect(5, "kbootstrap node replace cp1 --force")
    testbed.note(testbed.run("node", "replace", "cp1", "--force", "--yes", "--no-verify").expect().timing)
    require_members(testbed, STACKED)
    testbed.run("backup", "run").expect()  # the only one may have been on cp1
