"""The backups that a cluster gets without asking for them, and the default that waits for the inventory's word."""

import re
from functools import cache

import pytest

from kbootstrap.components.cluster import volume_backup
from kbootstrap.components.etcd import backup, snapshot_schedule
from tests.support.simulated import clusters
from tests.support.simulated.outcomes import RESTORE

HOSTS = ("cp1", "w1")
VOLUMES = "addons: {local-path: {}}\nbackup:\n  targets: {vault: {type: s3, path: bucket}}\n"


@cache
def _without_recipients():
    sim = clusters.bare(("cp1", "cp2", "cp3"))
    sim.inventory = re.sub(r"backup:\n.*\n", "", sim.inventory)
    del sim.files[clusters.KEY_FILE]
    assert "the etcd hosts take only snapshots" in sim.ok("up").text
    return sim


@pytest.fixture
def plain():
    return _without_recipients().copy()


def is_active(sim, host, unit):
    return sim[host].sh(f"systemctl is-active {unit} || true").strip() == "active"


def take_snapshot(sim, host):
    sim.world.now += 60
    sim[host].sh(str(snapshot_schedule.SCRIPT))


def test_without_recipients_the_newest_intact_snapshot_is_restored(plain):
    assert is_active(plain, "cp3", snapshot_schedule.TIMER)
    assert [plain.run(command).code for command in ("status", "backup list", "restore -y")] == [0, 7, 9]
    plain.api.patch("namespaces", "", "shop", {})
    for host, secret in (("cp1", "first"), ("cp2", "second"), ("cp3", "third")):
        clusters.add_secret(plain, secret)
        take_snapshot(plain, host)
    listed = plain.ok("backup list --json").json
    assert [snapshot["host"] for snapshot in listed["snapshots"]] == ["cp3", "cp2", "cp1"]
    assert listed["recovery_point"] == listed["snapshots"][0]["id"]

    plain["cp3"].sh("for file in /var/lib/kbootstrap/snapshots/*.db; do echo >>$file; done")
    plain.run("restore -y", kill="aside")
    plain.ok("resume -y")
    assert clusters.secrets(plain) == {"first", "second"}
    assert is_active(plain, "cp3", snapshot_schedule.TIMER)
    plain.ok("plan")


def test_the_snapshot_of_another_cluster_is_not_the_latest(plain):
    take_snapshot(plain, "cp1")
    plain["cp1"].sh("""sed -i 's/"cluster_uid":"./"cluster_uid":"x/' /var/lib/kbootstrap/snapshots/*.json""")
    assert "another cluster's" in plain.run("backup list --wide").text
    assert [plain.run(command).code for command in ("backup list", "restore -y")] == [7, 9]


def test_off_stops_the_snapshots_and_deletes_none(plain):
    take_snapshot(plain, "cp1")
    assert "No snapshots are scheduled" in plain.ok("backup schedule off").text
    assert "backup:\n  schedule: off\n" in plain.inventory
    assert not is_active(plain, "cp1", snapshot_schedule.TIMER)
    for command in ("plan", "status", "backup list"):
        plain.ok(command)
    assert "the unencrypted snapshots of etcd" in " ".join(plain.run("reset --dry-run --json").json["losses"])


def test_recipients_mean_daily_backups_until_they_are_off():
    sim = clusters.running(HOSTS)
    assert (is_active(sim, "cp1", backup.TIMER), is_active(sim, "cp1", snapshot_schedule.TIMER)) == (True, False)
    sim.ok("backup schedule off")
    assert "  schedule: off\n" in sim.inventory
    assert not is_active(sim, "cp1", backup.TIMER)
    sim.ok("plan")

    sim.inventory = sim.inventory.replace("  schedule: off\n", "")  # as an earlier release has left the hosts
    assert "they are not scheduled yet" in sim.ok("status").text
    sim.ok("up")
    assert is_active(sim, "cp1", backup.TIMER)


def has_account(sim):
    return bool(sim["w1"].disk.find(str(volume_backup.RCLONE)))


@pytest.mark.parametrize("kill", [None, pytest.param("etcd", marks=pytest.mark.long)])
def test_a_new_cluster_backs_up_its_volumes(kill):
    sim = clusters.bare(HOSTS)
    sim.inventory = sim.inventory.replace("backup:\n", VOLUMES)
    assert "`volume_account`" in sim.run("plan").text
    if kill:
        sim.run("up", kill=kill)
    sim.ok("up")
    assert has_account(sim)
    sim.ok("plan")


@pytest.mark.parametrize("answer", ["true", "off"])
def test_an_existing_cluster_gives_nodes_no_account_until_the_inventory_decides(answer):
    sim = clusters.running(HOSTS)
    sim.inventory = sim.inventory.replace("backup:\n", VOLUMES)
    done = sim.run("up --yes --allow-data-loss")
    assert (done.code, "is ready" in done.text, "Set `backup.volumes`" in done.text) == (2, False, True)
    planned = sim.run("plan --json")
    assert (planned.code, planned.json["changes"], len(planned.json["withheld"])) == (2, 0, 1)
    for command in ("status", "backup run"):
        assert "withheld: backups of volumes" in sim.ok(command).text
    assert not has_account(sim)

    sim.inventory = sim.inventory.replace("backup:\n", f"backup:\n  volumes: {answer}\n")
    assert "is ready" in sim.ok("up").text
    assert has_account(sim) == (answer == "true")


@pytest.mark.long
@pytest.mark.parametrize("command", [RESTORE, f"upgrade --to {clusters.NEW} --no-probes", "node replace w1 -y --force"])
def test_other_commands_go_on_without_what_is_withheld(command):
    sim = clusters.running(HOSTS)
    sim.inventory = sim.inventory.replace("backup:\n", VOLUMES)
    assert sim.run("up").code == 2
    sim.ok(command)
    assert not has_account(sim)
    assert sim.run("plan --json").json["changes"] == 0
