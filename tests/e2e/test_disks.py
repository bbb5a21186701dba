"""Data directories on other disks: from the first `up`, through a restore, a missing disk and moves, to `reset`."""

import json
from ipaddress import IPv4Network
from pathlib import Path

import pyrage
import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

DISK = "/mnt/ssd"
KEY = pyrage.x25519.Identity.generate()

ADD_DISK = f"""\
mkdir -p /mnt/.device {DISK}
cat >/etc/systemd/system/lab-disk.service <<END
[Unit]
DefaultDependencies=no
Before=local-fs.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=mount --bind /var/lib/etcd /mnt/.device
ExecStart=umount /var/lib/etcd
ExecStart=sh -c '[ -e /etc/disk-is-missing ] || mount --bind /mnt/.device {DISK}'
[Install]
WantedBy=sysinit.target
END
echo '/mnt/.device {DISK} none bind,noauto 0 0' >>/etc/fstab
systemctl enable --now --quiet lab-disk.service"""
"""Moves the file system that the lab has at /var/lib/etcd, which outlives a reboot, to DISK at every boot."""


def on_disk(testbed: Testbed) -> dict[str, list[str]]:
    """Return the data directories of each host that are stored on DISK."""
    script = f"for n in etcd containerd kubelet; do [ ! /var/lib/$n -ef {DISK}/$n ] || echo $n; done"
    return {host: names.split() for host, names in testbed.on_all(script).items() if names}


def use_disk(testbed: Testbed, cluster: dict[str, str], **hosts: dict[str, str | None]) -> None:
    testbed.write(
        {"host": {"disks": cluster}, "hosts": {name: {"host": {"disks": own}} for name, own in hosts.items()}}
    )


def require_marker(testbed: Testbed) -> None:
    assert testbed.kubectl("get configmap before --output=name") == "configmap/before"


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    spec = standard(name=f"{PREFIX}disks", subnet=IPv4Network("198.18.173.0/24"), workers=1)
    eviction = {"nodefs.available": "50Mi", "imagefs.available": "50Mi"}  # the lab's thresholds are the size of DISK
    settings = {"backup": {"recipients": [str(KEY.to_public())]}, "kubelet": {"config": {"evictionHard": eviction}}}
    made = testbeds(spec, settings)
    made.on_all(ADD_DISK)
    return made


def test_a_path_without_a_disk_is_refused(testbed: Testbed) -> None:
    use_disk(testbed, {"etcd": "/mnt/typo"})
    testbed.run("up").expect(5, "cp1: no disk is mounted at /mnt/typo", "nothing was changed")


def test_a_new_cluster_uses_the_disks(testbed: Testbed) -> None:
    use_disk(testbed, {}, cp1={"etcd": DISK}, w1={"containerd": DISK})
    testbed.run("up").expect()
    assert on_disk(testbed) == {"cp1": ["etcd"], "w1": ["containerd"]}
    assert testbed.ssh("cp1", f"stat --format='%U %a' {DISK}/etcd; ls {DISK}/etcd") == "etcd 700\nmember"
    assert "ChangeMade" not in testbed.run("up", "--json").expect().out


def test_a_backup_is_restored_on_the_disk(testbed: Testbed, tmp_path: Path) -> None:
    (tmp_path / "key").touch(0o600)
    (tmp_path / "key").write_text(f"{KEY}\n")
    testbed.kubectl("create configmap before")
    [backup] = json.loads(testbed.run("backup", "run", "--json").expect().out.splitlines()[0]).values()
    testbed.kubectl("delete configmap before")
    testbed.run("restore", backup, "--identity", str(tmp_path / "key"), "--yes").expect(0, "restored in")
    require_marker(testbed)
    testbed.ssh("cp1", f"ls -d {DISK}/etcd/member {DISK}/etcd/before-*/member")


def test_etcd_waits_for_a_disk_that_is_missing_at_boot(testbed: Testbed) -> None:
    testbed.ssh("cp1", "touch /etc/disk-is-missing")
    with testbed.without_power("w1"), testbed.without_power("cp1"):
        pass
    wait_until(
        lambda: "is not mounted from the disk" in testbed.run("status").text, seconds=90, what="status reports it"
    )
    testbed.run("up").expect(5, f"cp1: /var/lib/etcd is not mounted from its disk {DISK}", "nothing was changed")
    assert testbed.ssh("cp1", f"find /var/lib/etcd {DISK} -mindepth 1") == ""
    testbed.ssh("cp1", f"rm /etc/disk-is-missing; mount {DISK}")
    wait_until_healthy(testbed)
    assert on_disk(testbed) == {"cp1": ["etcd"], "w1": ["containerd"]}


def test_data_moves_to_and_from_disks_although_a_run_is_killed(testbed: Testbed) -> None:
    use_disk(testbed, {}, cp2={"etcd": DISK}, w1={"kubelet": DISK})
    testbed.ssh("w1", "echo kept >/var/lib/kubelet/marker")
    testbed.kill_after(["up"], "move the data of etcd.service")
    testbed.run("up").expect(0, "node-disks")
    assert on_disk(testbed) == {"cp2": ["etcd"], "w1": ["kubelet"]}
    assert testbed.on_all(f"ls -A {DISK}") == {"cp1": "", "cp2": "etcd", "cp3": "", "w1": "kubelet"}
    assert testbed.ssh("cp1", "find /etc/systemd/system -name '*kbootstrap-disk*'") == ""
    assert testbed.ssh("w1", "cat /var/lib/kubelet/marker") == "kept"
    require_marker(testbed)
    testbed.require_converged()
    testbed.run("status").expect()


def test_pods_run_with_their_volumes_mounted_once(testbed: Testbed) -> None:
    selector = '{"spec":{"template":{"spec":{"nodeName":"w1"}}}}'
    testbed.kubectl(f"--namespace=kube-system patch deployment coredns --patch='{selector}'")
    running = "crictl ps --quiet --name coredns"
    wait_until(lambda: testbed.ssh("w1", running) != "", seconds=60, what="a pod runs from the moved images")
    mounts = testbed.ssh("w1", "findmnt --raw --output TARGET")
    assert "/var/lib/kubelet/pods/" in mounts
    assert f"{DISK}/kubelet" not in mounts


def test_reset_deletes_the_data_and_leaves_the_disks_mounted(testbed: Testbed) -> None:
    testbed.on_all(f"touch {DISK}/mine")
    testbed.run("reset", "--yes").expect()
    left = f"mountpoint -q {DISK} && ls -A {DISK}; find /etc/systemd/system -name '*kbootstrap-disk*' -o -name 'etcd*'"
    assert set(testbed.on_all(left).values()) == {"mine"}
    assert on_disk(testbed) == {}
