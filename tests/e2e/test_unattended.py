"""While nobody watches, the VIP stays with a host that works, and backups are neither misplaced nor displaced."""

import json
import time
from ipaddress import IPv4Network

import pytest

from kbootstrap.components.endpoint import fitness
from kbootstrap.lab.spec import standard
from tests.support.e2e.backups import DIRECTORY, KEEP
from tests.support.e2e.continuous import Continuous
from tests.support.e2e.journey import IDENTITY, KEY
from tests.support.e2e.labs import PREFIX
from tests.support.e2e.members import wait_for_no_quorum, write
from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.waiting import wait_until, wait_until_healthy

DISK = "/mnt/back-up"
MOUNT = f"mkdir -p {DISK} && mount -t tmpfs disk {DISK}"
CUT = """table inet cut {
  chain in { type filter hook input priority 0; iif != lo tcp dport { 2379, 2380 } drop; }
  chain out { type filter hook output priority 0; oif != lo tcp dport { 2379, 2380 } drop; }
}"""


@pytest.fixture(scope="module")
def cluster(testbeds):
    testbed = testbeds(standard(name=f"{PREFIX}alone", subnet=IPv4Network("198.18.142.0/24"), workers=0, etcd=3))
    (testbed.directory / IDENTITY).write_text(f"{KEY}\n")
    store = ObjectStore(testbed.directory / "store", str(testbed.spec.subnet[1]))
    found = Continuous(testbed, store, testbed.directory / IDENTITY)
    targets = {"disk": {"type": "local", "path": DISK}, "offsite": bucket_target(store, "backups", testbed.directory)}
    backup = {"recipients": [str(KEY.to_public())], "targets": targets, "keep": KEEP, "schedule": "0 2 * * *"}
    testbed.write({"backup": backup, "host": {"packages": ["nftables", "tzdata"]}})
    testbed.on_all(MOUNT, found.members)
    store.start()
    try:
        testbed.run("up").expect()
        yield found
    finally:
        store.stop()


def problems(testbed):
    found = json.loads(testbed.run("status", "--json").out)["problems"]
    testbed.note("status: " + ("; ".join(f"{one['where']}: {one['what']}" for one in found) or "healthy"))
    return {(one["where"], one["code"]) for one in found}


def test_a_backup_that_daylight_saving_time_would_skip_is_a_warning(cluster):
    testbed = cluster.testbed
    assert "will be skipped" not in testbed.run("plan").expect().text
    testbed.ssh("etcd2", "ln -sf /usr/share/zoneinfo/Europe/Berlin /etc/localtime")
    try:
        testbed.run("plan").expect(0, "will be skipped")
    finally:
        testbed.ssh("etcd2", "ln -sf /usr/share/zoneinfo/UTC /etc/localtime")


def test_a_target_that_is_not_mounted_fails_alone_and_gets_nothing(cluster):
    testbed = cluster.testbed
    assert not problems(testbed)
    testbed.ssh("etcd2", f"umount {DISK}")  # before this host's first backup
    assert problems(testbed) == {("etcd2", "backup-target-unmounted")}
    testbed.run("backup", "run", "--limit", "etcd2").expect(1, f"{DISK} is not mounted")
    assert (testbed.ssh("etcd2", f"ls -A {DISK}"), len([*cluster.directory.glob("*-etcd2.json")])) == ("", 1)
    assert ("etcd2", "backup-failed") in problems(testbed)
    assert "is not mounted" in testbed.ssh("etcd2", "journalctl --identifier=etcd-backup")
    assert "back\\x2dup.mount" in testbed.ssh("etcd2", "systemctl show -p After etcd-backup").replace("\\\\", "\\")
    testbed.ssh("etcd2", f"{MOUNT} && systemctl start etcd-backup", timeout=120)  # a new disk, and the unit's sandbox
    assert testbed.ssh("etcd2", f"ls {DISK}/*/*.tar.age")
    assert not problems(testbed)


def test_the_last_control_plane_host_keeps_the_vip(cluster):
    testbed = cluster.testbed
    [holder] = vip_holders(testbed)
    last = next(host for host in testbed.control_planes if host != holder)
    other = next(host for host in testbed.control_planes if host not in (holder, last))
    ready = f"curl --silent --insecure --max-time 3 https://{testbed.spec.subnet[100]}:6443/readyz"
    with testbed.without_power(holder), testbed.without_power(other):
        time.sleep(15)
        assert (testbed.ssh(last, ready), testbed.ssh(last, f"ls {fitness.DIRECTORY}")) == ("ok", "")
        assert not {code for _, code in problems(testbed)} & {"vrrp-fault", "endpoint-down"}
    wait_until_healthy(testbed, seconds=180)


def test_the_fitness_checks_work_with_the_file_modes_of_the_cis_benchmark(cluster):
    testbed, ca = cluster.testbed, "/etc/kubernetes/pki/ca.crt"
    rule = "type filter hook output priority 0; tcp dport 6443 ip daddr != 127.0.0.1 drop"
    block = f"nft 'table inet cut {{ chain out {{ {rule}; }}; }}'"
    try:
        testbed.ssh("cp2", f"chmod 600 {ca} && systemctl restart {fitness.UNIT} && {block}")
        failing = f"ls {fitness.DIRECTORY}"
        wait_until(lambda: "proxy_useful" in testbed.ssh("cp2", failing), seconds=30, what="the check fails")
    finally:
        testbed.ssh("cp2", f"chmod 644 {ca}; nft delete table inet cut")
    wait_until_healthy(testbed, seconds=180)


def test_the_backup_of_a_member_that_is_cut_off_is_used_only_if_it_is_all_that_is_left(cluster):
    testbed = cluster.testbed
    early = write(testbed, "cp1")
    assert not problems(testbed)
    testbed.ssh("etcd3", "nft --file -", stdin=CUT)
    wait_for_no_quorum(testbed, "etcd3")
    late = "secret/late"  # requests to the member that is cut off hang until the apiserver gives it up
    create = f"kubectl --request-timeout=3s create secret generic late; kubectl --request-timeout=3s get {late}"
    wait_until(lambda: "Opaque" in testbed.ssh("cp1", create, check=False), seconds=90, what="a write succeeds")
    [good] = json.loads(testbed.run("backup", "run", "--limit", "etcd1", "--json").expect().out).values()
    for _ in range(2):
        testbed.run("backup", "run", "--limit", "etcd3").expect(1, "is on etcd3, but", "had no quorum")
    [stale] = (file.stem for file in cluster.directory.glob("*-etcd3.json"))
    assert ("etcd3", "backup-failed") in problems(testbed)
    testbed.note(testbed.run("backup", "list").expect(0, "stale", f"Recovery point now: {good}").out)
    looked = testbed.run("backup", "kubectl", "--identity", IDENTITY, "--", "get", late)
    looked.expect(0, f"{stale} is dated later, but was taken without quorum")

    testbed.on_all(f"systemctl stop etcd && rm -rf /var/lib/etcd/member {DIRECTORY}/{PREFIX}*", ("etcd1", "etcd2"))
    testbed.ssh("etcd3", "nft delete table inet cut")
    for file in cluster.directory.glob("*-etcd[12].*"):
        file.unlink()
    restored = cluster.run("restore", "--yes", "--no-verify")
    testbed.note(restored.text)
    restored.expect(0, f"{stale} is stale", "the others may have had more")
    assert testbed.kubectl(f"get {early} {late} --ignore-not-found --output=name").split() == [early]
    testbed.run("up").expect()
    assert not problems(testbed)
