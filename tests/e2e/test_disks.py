"""Data directories on other disks: from the first `up`, through a restore, a missing disk and moves, to `reset`."""

import json
from ipaddress import IPv4Network
from pathlib import Path

import pyrage
import pytest

from kbootstrap.lab.spec import standard
from tests.e2e.bed import Bed
from tests.e2e.conftest import PREFIX, BedFactory, wait_until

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


def on_disk(bed: Bed) -> dict[str, list[str]]:
    """Return the data directories of each host that are stored on DISK."""
    script = f"for n in etcd containerd kubelet; do [ ! /var/lib/$n -ef {DISK}/$n ] || echo $n; done"
    return {host: names.split() for host, names in bed.on_all(script).items() if names}


def use_disk(bed: Bed, cluster: dict[str, str], **hosts: dict[str, str | None]) -> None:
    bed.write({"host": {"disks": cluster}, "hosts": {name: {"host": {"disks": own}} for name, own in hosts.items()}})


def require_marker(bed: Bed) -> None:
    assert bed.kubectl("get configmap before --output=name") == "configmap/before"


@pytest.fixture(scope="module")
def bed(beds: BedFactory) -> Bed:
    spec = standard(name=f"{PREFIX}disks", subnet=IPv4Network("198.18.173.0/24"), workers=1)
    eviction = {"nodefs.available": "50Mi", "imagefs.available": "50Mi"}  # the lab's thresholds are the size of DISK
    settings = {"backup": {"recipients": [str(KEY.to_public())]}, "kubelet": {"config": {"evictionHard": eviction}}}
    made = beds(spec, settings)
    made.on_all(ADD_DISK)
    return made


def test_a_path_without_a_disk_is_refused(bed: Bed) -> None:
    use_disk(bed, {"etcd": "/mnt/typo"})
    bed.run("up").expect(5, "cp1: no disk is mounted at /mnt/typo", "nothing was changed")


def test_a_new_cluster_uses_the_disks(bed: Bed) -> None:
    use_disk(bed, {}, cp1={"etcd": DISK}, w1={"containerd": DISK})
    bed.run("up").expect()
    assert on_disk(bed) == {"cp1": ["etcd"], "w1": ["containerd"]}
    assert bed.ssh("cp1", f"stat --format='%U %a' {DISK}/etcd; ls {DISK}/etcd") == "etcd 700\nmember"
    assert "ChangeMade" not in bed.run("up", "--json").expect().out


def test_a_backup_is_restored_on_the_disk(bed: Bed, tmp_path: Path) -> None:
    (tmp_path / "key").touch(0o600)
    (tmp_path / "key").write_text(f"{KEY}\n")
    bed.kubectl("create configmap before")
    [backup] = json.loads(bed.run("backup", "run", "--json").expect().out.splitlines()[0]).values()
    bed.kubectl("delete configmap before")
    bed.run("restore", backup, "--identity", str(tmp_path / "key"), "--yes").expect(0, "restored in")
    require_marker(bed)
    bed.ssh("cp1", f"ls -d {DISK}/etcd/member {DISK}/etcd/before-*/member")


def test_etcd_waits_for_a_disk_that_is_missing_at_boot(bed: Bed) -> None:
    bed.ssh("cp1", "touch /etc/disk-is-missing")
    with bed.without_power("w1"), bed.without_power("cp1"):
        pass
    wait_until(lambda: "is not mounted from the disk" in bed.run("status").text, seconds=90, what="status reports it")
    bed.run("up").expect(5, f"cp1: /var/lib/etcd is not mounted from its disk {DISK}", "nothing was changed")
    assert bed.ssh("cp1", f"find /var/lib/etcd {DISK} -mindepth 1") == ""
    bed.ssh("cp1", f"rm /etc/disk-is-missing; mount {DISK}")
    wait_until(lambda: bed.run("status").code == 0, seconds=120, what="the cluster recovers by itself")
    assert on_disk(bed) == {"cp1": ["etcd"], "w1": ["containerd"]}


def test_data_moves_to_and_from_disks_although_a_run_is_killed(bed: Bed) -> None:
    use_disk(bed, {}, cp2={"etcd": DISK}, w1={"kubelet": DISK})
    bed.ssh("w1", "echo kept >/var/lib/kubelet/marker")
    bed.kill_after(["up"], "move the data of etcd.service")
    bed.run("up").expect(0, "node-disks")
    assert on_disk(bed) == {"cp2": ["etcd"], "w1": ["kubelet"]}
    assert bed.on_all(f"ls -A {DISK}") == {"cp1": "", "cp2": "etcd", "cp3": "", "w1": "kubelet"}
    assert bed.ssh("cp1", "find /etc/systemd/system -name '*kbootstrap-disk*'") == ""
    assert bed.ssh("w1", "cat /var/lib/kubelet/marker") == "kept"
    require_marker(bed)
    bed.require_converged()
    bed.run("status").expect()


def test_pods_run_with_their_volumes_mounted_once(bed: Bed) -> None:
    selector = '{"spec":{"template":{"spec":{"nodeName":"w1"}}}}'
    bed.kubectl(f"--namespace=kube-system patch deployment coredns --patch='{selector}'")
    running = "crictl ps --quiet --name coredns"
    wait_until(lambda: bed.ssh("w1", running) != "", seconds=60, what="a pod runs from the moved images")
    mounts = bed.ssh("w1", "findmnt --raw --output TARGET")
    assert "/var/lib/kubelet/pods/" in mounts
    assert f"{DISK}/kubelet" not in mounts


def test_reset_deletes_the_data_and_leaves_the_disks_mounted(bed: Bed) -> None:
    bed.on_all(f"touch {DISK}/mine")
    bed.run("reset", "--yes").expect()
    left = f"mountpoint -q {DISK} && ls -A {DISK}; find /etc/systemd/system -name '*kbootstrap-disk*' -o -name 'etcd*'"
    assert set(bed.on_all(left).values()) == {"mine"}
    assert on_disk(bed) == {}
