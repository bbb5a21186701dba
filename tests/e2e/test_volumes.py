"""Volumes of the local-path add-on are backed up with hooks, and come back with their namespace or the cluster."""

import json
import secrets
from collections.abc import Iterator

import pytest

from kbootstrap.lab.lab import Lab
from tests.support.e2e.continuous import Continuous
from tests.support.e2e.shop import Shop
from tests.support.e2e.waiting import wait_until


@pytest.fixture
def shop(continuous: Continuous) -> Iterator[Shop]:
    shop = Shop(continuous.testbed, f"shop-{secrets.token_hex(3)}")
    shop.kubectl(f"create namespace {shop.name}")
    yield shop
    shop.kubectl(f"delete namespace {shop.name} --ignore-not-found --wait=false")


def test_a_volume_comes_back_from_the_run_of_its_snapshot_despite_damage_onto_another_node(continuous, shop):
    testbed, claim = continuous.testbed, f"{shop.name}/data"
    shop.create()
    shop.shell("head -c 300000 /dev/urandom >/data/image")
    node, volume = shop.pod("spec.nodeName"), shop.kubectl("get pvc data --output=jsonpath={.spec.volumeName}")
    other = next(name for name in ("w1", "w2") if name != node)
    status = json.loads(testbed.run("status", "--json").out)
    assert claim in str(status["weak_points"])
    assert claim not in str(status["problems"])

    # The units start as their timers start them, and the volume's has to wait for another run.
    lock = "/var/lib/kbootstrap/volume-backups/lock"
    testbed.ssh(node, f"systemd-run --unit=other-run flock {lock} sleep 600; systemctl start --no-block volume-backup")
    try:
        backup = json.loads(testbed.run("backup", "run", "--limit", "cp1", "--json").expect().out)["cp1"]
    finally:
        testbed.ssh(node, "systemctl stop other-run; systemctl start volume-backup", timeout=120)
    assert claim not in testbed.run("status").text
    shop.shell("echo later >/data/table")
    shop.kubectl("delete pvc data --wait=false")
    testbed.run("backup", "run", "--limit", node).expect(0, f"{claim}: backed up; the claim is being deleted")
    testbed.run("backup", "list").expect(0, "RESTORABLE FROM", f"{claim}: the claim is being deleted")

    pack = max(continuous.volumes.glob(f"{volume}.*/data/*/*"), key=lambda file: file.stat().st_size)
    with pack.open("r+b") as file:
        file.seek(150_000)
        file.write(b"xx")
    checks = json.loads(testbed.run("backup", "verify", "--json").expect(7).out)
    assert ["is damaged" in str(one) for one in checks if volume in str(one)] == [True]
    shop.kubectl(f"delete namespace {shop.name} --wait=false")
    wait_until(lambda: volume not in testbed.kubectl("get pv"), seconds=120, what="the volume is deleted")
    restored = continuous.run("restore", backup, "--namespace", shop.name, "--node", other, "--yes")
    restored.expect(1, f"taken on {node}, from offsite to {other}", f"{claim}: image")
    assert "LATER" not in restored.text
    shop.require_restored()
    assert shop.pod("spec.nodeName") == other
    testbed.run("backup", "run").expect()
    testbed.run("backup", "verify").expect()


def test_a_claim_that_was_recreated_empty_is_reported_and_gets_its_data_as_advised(continuous, shop):
    shop.create()
    [backup] = json.loads(continuous.testbed.run("backup", "run", "--json").expect().out).values()
    restore = ("restore", backup, "--namespace", shop.name, "--yes")
    shop.kubectl("delete deployment/db pvc/data")
    shop.create()
    shop.shell("rm /data/table")
    continuous.run(*restore).expect(2, "NOT RESTORED", f"{shop.name}/data", "scale its workload to 0")
    shop.kubectl("scale deployment db --replicas=0")
    shop.kubectl("delete pvc data")
    continuous.run(*restore).expect()
    shop.kubectl("scale deployment db --replicas=1")
    shop.require_restored()


def test_volumes_of_all_namespaces_come_back_after_the_loss_of_all_hosts(continuous, shop):
    testbed = continuous.testbed
    shop.create()
    # The lab has no shared file system, but the control plane treats a volume without a node as if it were on one.
    shared, name = Shop(testbed, f"{shop.name}-shared"), f"pvc-{shop.name}"
    path = f"/opt/local-path-provisioner/{name}"
    metadata = {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"}}
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "hostPath": {"path": path, "type": "DirectoryOrCreate"},
    }
    testbed.on_all(f"mkdir -p -m 777 {path}")
    testbed.ssh("cp1", f"echo shared >{path}/file")
    testbed.kubectl(f"create namespace {shared.name}")
    try:
        shared.apply({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec})
        shared.create(volumeName=name, storageClassName="")
        shared.shell("echo >/data/dump")
        testbed.note(testbed.run("backup", "run").expect().timing)
        assert shared.shell("ls /data").split() == ["starts", "table"], "the post hook ran on another node"

        testbed.lab.down()
        Lab.up(testbed.spec)
        restored = continuous.run("restore", "--from", "offsite", "--yes", "--no-verify")
        testbed.note(restored.expect(0, f"Volume of claim {shop.name}/data").timing)
        shop.require_restored()
        assert testbed.ssh("cp1", f"cat {path}/file") == "shared"
    finally:
        testbed.kubectl(f"delete namespace/{shared.name} pv/{name} --ignore-not-found --wait=false")


def test_a_failed_hook_is_reported_with_namespace_and_claim_until_it_opts_out(continuous, shop):
    testbed, claim = continuous.testbed, f"{shop.name}/data"
    shop.create()
    node, pod = shop.pod("spec.nodeName"), shop.pod("metadata.name")
    try:
        testbed.ssh(
            node,
            "systemctl start volume-backup || ! journalctl -u volume-backup",
        )
        [first] = (one for one in continuous.listing()["volumes"][node]["volumes"] if one["namespace"] == shop.name)
        assert (first["error"], bool(first["last_good"])) == ("", True)
        assert shop.shell("ls /data").split() == ["starts", "table"]

        shop.kubectl(f"annotate --overwrite pod {pod} 'kbootstrap.io/backup-pre-hook=echo no database >&2; false'")
        testbed.run("backup", "run").expect(
            1, f"{claim}: the pre hook of pod {pod} failed", "no database", "etcd was backed up"
        )
        testbed.run("backup", "list").expect(0, f"{claim}: the pre hook", first["last_good"])
        testbed.run("status").expect(7, f"{claim}: the pre hook")

        slow = "kbootstrap.io/backup-pre-hook='sleep 300' kbootstrap.io/backup-hook-timeout=2"
        shop.kubectl(f"annotate --overwrite pod {pod} {slow}")
        testbed.note(testbed.run("backup", "run", "--limit", node).expect(1, f"{claim}: the pre hook").text)
        assert "sleep 300" not in shop.shell("ps")
    finally:
        shop.kubectl("annotate pvc data kbootstrap.io/backup=false")
        assert claim not in testbed.run("backup", "run", "--limit", node).expect().text
    assert claim not in testbed.run("status").text
