"""etcd goes up and down one minor version at a time, and keeps its data. Backups are restored across versions."""

import json
import re
from ipaddress import IPv4Network

import pyrage

from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import lab_release

SUBNET = IPv4Network("198.18.61.0/24")
OLDER, DEFAULT, NEWER = "3.5.33", lab_release().etcd, "3.7.5"


def running(testbed: Testbed) -> set[str]:
    """The versions that the members report."""
    output = testbed.on_all("etcdctl endpoint status --write-out=json")
    return {json.loads(status)[0]["Status"]["version"] for status in output.values()}


def written(testbed: Testbed) -> list[str]:
    return testbed.kubectl("get secrets --output=jsonpath={.items[*].metadata.name}").split()


def write_and_back_up(testbed: Testbed, name: str) -> str:
    testbed.kubectl(f"create secret generic {name} --from-literal=a=b")
    (backup,) = json.loads(testbed.run("backup", "run", "--json").expect().out.splitlines()[0]).values()
    return backup


def move(testbed: Testbed, version: str) -> None:
    before = written(testbed)
    testbed.change({"artifacts": {"versions": {"etcd": version}}})
    testbed.run("up").expect(0, "is ready")
    assert (running(testbed), written(testbed)) == ({version}, before)
    testbed.require_converged()


def test_etcd_changes_its_minor_version_and_restores_other_versions(testbeds: TestbedFactory, tmp_path) -> None:
    key, identity = pyrage.x25519.Identity.generate(), tmp_path / "key.txt"
    identity.write_text(f"{key}\n")
    spec = standard(name=f"{PREFIX}etcd", subnet=SUBNET, control_planes=3, workers=0)
    testbed = testbeds(spec, {"backup": {"recipients": [str(key.to_public())], "schedule": "off"}})
    restore = ("--identity", str(identity), "--yes", "--no-verify")
    testbed.run("up").expect()
    of_default = write_and_back_up(testbed, "first")
    move(testbed, NEWER)
    of_newer = write_and_back_up(testbed, "second")
    testbed.run("restore", of_default, *restore).expect()
    assert (running(testbed), written(testbed)) == ({NEWER}, ["first"])

    move(testbed, DEFAULT)
    refusal = testbed.run("restore", of_newer, *restore)
    assert (refusal.code != 0, written(testbed)) == (True, ["first"]), refusal.text
    (advised,) = re.findall(r"set `artifacts: \{versions: \{etcd: (\S+)\}\}`", refusal.text)
    testbed.change({"artifacts": {"versions": {"etcd": advised}}})
    testbed.run("restore", of_newer, *restore).expect()
    assert (running(testbed), written(testbed)) == ({NEWER}, ["first", "second"])

    move(testbed, DEFAULT)
    move(testbed, OLDER)
    snapshots = testbed.on_all("ls /var/lib/kbootstrap/snapshots/*.sha256 | wc -l")
    assert set(snapshots.values()) <= {"1", "2", "3"}, snapshots
