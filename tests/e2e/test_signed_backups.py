"""Signed backups on the worst day: after a rotation, only the inventory, the age key and the bucket are left."""

import json
import shutil
from ipaddress import IPv4Network

import pyrage
import yaml

from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.members import write
from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.rotating import SECONDS
from tests.support.e2e.topology import SINGLE
from tests.support.forgery import forge_backup


def test_bare_hosts_get_the_signed_backup_after_a_rotation(testbeds: TestbedFactory) -> None:
    testbed = testbeds(SINGLE.lab(f"{PREFIX}signed", IPv4Network("198.18.167.0/24")), {**SINGLE.settings})
    [host], key, identity = testbed.control_planes, pyrage.x25519.Identity.generate(), testbed.directory / "key.txt"
    identity.write_text(f"{key}\n")
    store = ObjectStore(testbed.directory / "store", str(testbed.spec.subnet[1]))
    targets = {"offsite": bucket_target(store, "backups", testbed.directory)}
    testbed.change({"backup": {"recipients": [str(key.to_public())], "targets": targets, "schedule": "yearly"}})
    directory = store.directory / "backups/prod" / testbed.spec.name

    def signers():
        return yaml.safe_load(testbed.inventory.read_text())["backup"]["signers"]

    def scheduled_backup():
        testbed.ssh(host, "systemctl start etcd-backup.service", timeout=300)
        return json.loads(testbed.run("backup", "list", "--json").expect().out)

    store.start()
    try:
        testbed.run("up").expect()
        first, before = scheduled_backup()["backups"][0], testbed.inventory.read_text()
        testbed.note(testbed.run("rotate", "all", "--yes", "--no-backup", timeout=SECONDS).expect().timing)
        written = write(testbed, host)
        forge_backup(directory, first["id"], "own key", name=f"{testbed.spec.name}-20990101T000000Z-{host}")
        listed = scheduled_backup()
        forged, last, *_ = listed["backups"]
        assert (listed["recovery_point"], forged["good"]) == (last["id"], [])
        assert signers() == [first["signer"], last["signer"]]
        assert "backup-forged" in testbed.run("status", "--json").out

        store.stop()
        testbed.lab.down()
        shutil.rmtree(testbed.directory / "state")
        testbed.boot()
        testbed.inventory.write_text(before)
        store.start()
        restored = testbed.run("restore", "--identity", str(identity), "--yes", "--no-verify")
        restored.expect(0, f"{last['id']} from offsite", f"not used: {forged['id']}")
        testbed.note(restored.timing)
        assert "unverified" not in restored.text
        testbed.kubectl(f"get {written}")
        assert scheduled_backup()["backups"][0]["signer"] == last["signer"] == signers()[-1]
    finally:
        store.stop()
