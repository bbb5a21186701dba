"""A pod that writes to SQLite without a pause or a hook keeps serving during backups, and its database comes back."""

import json
import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from kbootstrap.lab.spec import standard
from tests.support import databases
from tests.support.e2e.applications import AtNodes
from tests.support.e2e.continuous import Continuous, continuous_cluster
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.local_images import saved_image, with_libraries
from tests.support.e2e.probe import probing
from tests.support.e2e.shop import Shop
from tests.support.e2e.waiting import wait_until

IMAGE, PORT = "kbootstrap.test/sqlite:local", 8080
SERVER = f"""
import databases, http.server, os, pathlib, socketserver, sys, threading
os.chdir("/dev/shm")
pathlib.Path("health").touch()
socketserver.TCPServer.request_queue_size, socketserver.TCPServer.allow_reuse_address = 1000, True
server = socketserver.ThreadingTCPServer(("", {PORT}), http.server.SimpleHTTPRequestHandler)
threading.Thread(target=server.serve_forever, daemon=True).start()
if os.path.exists("/data/db.ready"):
    pathlib.Path("restored").write_text(str(databases.sqlite_transactions("/data/db")))
else:
    for number in range(int(sys.argv[2])):
        os.makedirs(f"/data/{{number // 1000}}", exist_ok=True)
        pathlib.Path(f"/data/{{number // 1000}}/{{number}}").write_text("content")
databases.write_sqlite("wal", "/data/db", sys.argv[1])
"""
"""Checks a database that it finds, and records the number of its transactions."""
KILL = """
files=$(find /sys/fs/cgroup -path '*podUID.slice/freezer.state' -o -path '*podUID.slice/cgroup.freeze')
is_frozen() { grep -qx -e FROZEN -e 1 $files; }
systemctl start --no-block volume-backup
until is_frozen; do sleep 0.01; done
began=$(date +%s%N)
systemctl kill --signal=KILL volume-backup
while is_frozen; do sleep 0.05; done
echo $((($(date +%s%N) - began) / 1000000))
while systemctl show volume-backup --property=ActiveState | grep -q activating; do sleep 1; done
"""
"""Kills all processes of the unit during a freeze, and prints how many milliseconds the pod stays frozen."""


def image_archive() -> bytes:
    python = Path("/usr/bin/python3").resolve()
    library = Path("/usr/lib", python.name)
    files = with_libraries([python, *library.glob("lib-dynload/*")], library.rglob("*.py"))
    files[f"usr/lib/{python.name}/databases.py"] = Path(databases.__file__).read_bytes()
    files |= dict.fromkeys(("bin/sh", "bin/cat", "bin/ls"), Path("/bin/busybox").read_bytes())
    return saved_image(IMAGE, files, {"Entrypoint": [str(python), "-c", SERVER], "Env": ["PATH=/bin"]})


@pytest.fixture(scope="module")
def cluster(new_testbed: TestbedFactory) -> Iterator[Continuous]:
    spec = standard(name=f"{PREFIX}instant", subnet=IPv4Network("198.18.146.0/24"), control_planes=1, workers=1)
    with continuous_cluster(new_testbed(spec)) as found:
        (archive := found.testbed.directory / "image.tar").write_bytes(image_archive())
        found.testbed.import_image(archive, ["w1"])
        yield found


@contextmanager
def writing(cluster: Continuous, megabytes: int = 100, files: int = 0) -> Iterator[Shop]:
    shop = Shop(cluster.testbed, f"shop-{secrets.token_hex(3)}")
    container = {
        "name": "db",
        "image": IMAGE,
        "args": [str(megabytes), str(files)],
        "livenessProbe": {"httpGet": {"path": "/health", "port": PORT}, "periodSeconds": 5, "initialDelaySeconds": 30},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    pod = {
        "nodeSelector": {"kubernetes.io/hostname": "w1"},
        "hostNetwork": True,
        "terminationGracePeriodSeconds": 0,
        "containers": [container],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    deployment = {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod},
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}
    shop.kubectl(f"create namespace {shop.name}")
    try:
        shop.apply(
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim},
            {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "db"}, "spec": deployment},
        )
        wait_until(lambda: bool(shop.shell("ls /data/db.ready", check=False)), seconds=180, what="the pod writes")
        yield shop
    finally:
        delete(shop)


def delete(shop: Shop) -> None:
    shop.kubectl(f"delete namespace {shop.name} --ignore-not-found --wait=false")
    wait_until(lambda: shop.name not in shop.testbed.kubectl("get pv,ns"), seconds=120, what="the volume is deleted")


@contextmanager
def serving(shop: Shop, what: str) -> Iterator[None]:
    """Assert that no request fails, and the container is not restarted."""
    address = str(shop.testbed.spec.hosts["w1"].address)
    with probing(AtNodes("", PORT, "", interval=0.1, timeout=10, hosts=(address,))) as probe:
        yield
    shop.testbed.note(f"{what}: {probe.summary(0)}")
    assert not probe.failures()
    assert shop.pod("status.containerStatuses[0].restartCount") == "0"


def last_result(cluster: Continuous) -> dict[str, str]:
    [result] = cluster.listing()["volumes"]["w1"]["volumes"]
    return result


def test_a_database_comes_back_from_the_timers_backup_after_a_killed_one(cluster: Continuous) -> None:
    testbed = cluster.testbed
    with writing(cluster) as shop:
        claim = f"volume of claim {shop.name}/data"
        with serving(shop, "killed"):
            script = KILL.replace("UID", shop.pod("metadata.uid").replace("-", "_"))
            frozen = int(testbed.ssh("w1", script, timeout=180))
        testbed.note(f"the killed backup left the pod frozen for {frozen} ms")
        assert frozen < 7000
        assert ".backup-copies" not in testbed.ssh("w1", "ls -A /opt/local-path-provisioner")
        assert cluster.listing()["volumes"]["w1"]["error"] == "it was killed"

        with serving(shop, "100 MB"):
            testbed.ssh("w1", "systemctl start volume-backup", timeout=300)
        testbed.note(testbed.ssh("w1", "journalctl --unit=volume-backup --output=cat | grep 'frozen for'"))
        assert last_result(cluster)["live"] == ""
        backup = json.loads(testbed.run("backup", "run", "--limit", "cp1", "--json").expect().out)["cp1"]
        cluster.run("backup", "rehearse", backup).expect(0, f"proven: {claim}")

        pod = shop.pod("metadata.name")
        shop.kubectl(f"annotate pod {pod} kbootstrap.io/backup-freeze=false")
        mark = f"a live copy, in which a database may be corrupt: pod {pod} has the annotation"
        later = testbed.run("backup", "run").expect(0, "live copy")
        testbed.note(later.text)
        assert mark in " ".join(testbed.run("backup", "list").text.split())
        status = testbed.run("status", "--json")
        assert "volume-backup-live" in [one["code"] for one in json.loads(status.out)["weak_points"]]
        testbed.note(cluster.run("backup", "rehearse").expect(0, f"readable: {claim}", "live copy").text)

        delete(shop)
        restored = cluster.run("restore", backup, "--namespace", shop.name, "--yes").expect(0, "1 of 1 workload ready")
        assert "live copy" not in restored.text
        wait_until(lambda: bool(shop.shell("cat /dev/shm/restored", check=False)), seconds=120, what="it is intact")


@pytest.mark.parametrize(("megabytes", "files"), [(1000, 0), (10, 100_000)])
def test_no_request_fails_during_the_backup_of_a_large_volume(cluster: Continuous, megabytes: int, files: int) -> None:
    with writing(cluster, megabytes, files) as shop, serving(shop, f"{megabytes} MB, {files} files"):
        output = cluster.testbed.run("backup", "run", "--limit", "w1").expect().text
        cluster.testbed.note(" ".join(re.findall(r"frozen for .*|live copy.*", output)))
