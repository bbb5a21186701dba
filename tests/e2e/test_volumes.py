"""Volumes of the local-path add-on are backed up with hooks, and come back with their namespace or the cluster."""

import json
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from kbootstrap.lab.lab import Lab
from tests.e2e.conftest import wait_until
from tests.e2e.continuous import Continuous
from tests.e2e.testbed import Testbed

HOOKS = {
    "kbootstrap.io/backup-pre-hook": "cat /data/table >/data/dump && id -u >>/data/dump",
    "kbootstrap.io/backup-post-hook": "rm -f /data/dump",
}
USER = 1234
SERVER = "cat /data/dump >/dev/shm/dump; echo $(ls /data) >>/data/starts; trap exit TERM; sleep 9999 & wait"
"""Records the files that it finds at each start. It copies the dump, which the next backup's post hook removes."""


@dataclass(frozen=True, slots=True)
class Shop:
    """A namespace with a Deployment, whose pod has hooks and the claim `data`."""

    testbed: Testbed
    name: str

    def kubectl(self, arguments: str) -> str:
        return self.testbed.kubectl(f"--namespace={self.name} {arguments}")

    def apply(self, *objects: dict[str, Any]) -> None:
        manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        self.testbed.ssh("cp1", f"kubectl --namespace={self.name} apply --filename=-", stdin=manifest)

    def shell(self, command: str, *, check: bool = True) -> str:
        pod = f"kubectl --namespace={self.name} exec deployment/db --"
        return self.testbed.ssh("cp1", f"{pod} sh -c '{command}'", check=check)

    def wait_until_running(self) -> None:
        wait_until(lambda: bool(self.shell("ls /data/starts", check=False)), seconds=120, what="the pod runs")

    def pod(self, field: str) -> str:
        return self.kubectl(f"get pods --selector=app=db --output=jsonpath={{.items[0].{field}}}")

    def create(self, **claim: object) -> None:
        """Create the claim and the Deployment, and write a table."""
        helper = self.testbed.kubectl("-n local-path-storage get configmap local-path-provisioner --output=yaml")
        image = re.findall(r'image: \\?"([^"\\]+)', helper)[0]
        container = {"name": "db", "image": image, "command": ["sh", "-c", SERVER]}
        pod = {
            "securityContext": {"runAsUser": USER},
            "containers": [{**container, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        }
        template = {"metadata": {"labels": {"app": "db"}, "annotations": HOOKS}, "spec": pod}
        deployment = {"selector": {"matchLabels": {"app": "db"}}, "template": template}
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, **claim}
        self.apply(
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim},
            {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "db"}, "spec": deployment},
        )
        self.wait_until_running()
        self.shell("echo orders >/data/table")

    def require_restored(self) -> None:
        """Assert that the pod found the data and the pre hook's output when it started, and can write."""
        self.wait_until_running()
        assert self.shell("cat /dev/shm/dump && echo >>/data/table").split() == ["orders", str(USER)]
        assert self.shell("cat /data/starts").splitlines()[-1] == "dump starts table"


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

    pack = max(continuous.directory.glob(f"volumes/{volume}.*/data/*/*"), key=lambda file: file.stat().st_size)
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
