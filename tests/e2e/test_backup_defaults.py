"""A cluster of the latest release gets the defaults of backups. The second test continues from the first."""

import json
from collections.abc import Iterator
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e.continuous import Continuous
from tests.support.e2e.journey import IDENTITY, KEY
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.releases import LATEST, RELEASE_HOSTS, current_artifacts, with_release
from tests.support.e2e.shop import Shop
from tests.support.e2e.testbed import CHANGES

SUBNET = IPv4Network("198.18.215.0/24")
ACCOUNT = "ls /etc/kbootstrap | grep -c volume-backup || :"


@pytest.fixture(scope="module")
def cluster(testbeds: TestbedFactory) -> Iterator[Continuous]:
    spec = standard(name=f"{PREFIX}default", subnet=SUBNET, workers=1, options=RELEASE_HOSTS)
    testbed = testbeds(spec, {"artifacts": current_artifacts(), "addons": {"local-path": {}}})
    (testbed.directory / IDENTITY).write_text(f"{KEY}\n")
    store = ObjectStore(testbed.directory / "store", str(SUBNET[1]))
    target = bucket_target(store, "backups", testbed.directory)
    testbed.write({"backup": {"recipients": [str(KEY.to_public())], "targets": {"offsite": target}}})
    store.start()
    try:
        released = with_release(testbed, LATEST)
        released.run("up").expect(0, "is ready")
        testbed.kubectl("create namespace shop")
        Shop(testbed, "shop").create()
        released.run("backup", "run").expect()
        yield Continuous(testbed, store, testbed.directory / IDENTITY)
    finally:
        store.stop()


def test_hosts_of_both_releases_share_the_target(cluster: Continuous) -> None:
    testbed = cluster.testbed
    testbed.run("up", "--limit", "cp1").expect(CHANGES)
    runs = (testbed.run("backup", "run", "--limit", host, "--json").expect() for host in testbed.control_planes)
    taken = {host: backup for run in runs for host, backup in json.loads(run.out).items()}
    signers = {backup["id"]: backup["signer"] for backup in cluster.listing()["backups"]}
    assert {host: bool(signers[taken[host]]) for host in taken} == {"cp1": True, "cp2": False, "cp3": False}
    testbed.run("backup", "verify", "--all").expect()
    cluster.run("backup", "rehearse", taken["cp2"], "--from", "offsite").expect(9, "unverified", "missing: volume")


def test_volumes_are_withheld_until_the_inventory_decides(cluster: Continuous) -> None:
    testbed = cluster.testbed
    withheld = testbed.run("up").expect(CHANGES, "backup.volumes")
    testbed.note(withheld.out)
    assert "is ready" not in withheld.text
    assert testbed.ssh("w1", ACCOUNT) == "0"
    assert set(testbed.on_all("systemctl is-active etcd-backup.timer", testbed.control_planes).values()) == {"active"}
    testbed.run("status").expect(0, "default-withheld")

    testbed.change({"backup": {"volumes": True}})
    testbed.run("up").expect(0, "is ready")
    assert testbed.ssh("w1", ACCOUNT) != "0"
    testbed.run("backup", "run").expect()
    cluster.run("backup", "rehearse", "--from", "offsite").expect(0, "proven: volume of claim shop/data")
    testbed.require_converged()
