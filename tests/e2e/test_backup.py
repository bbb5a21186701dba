"""Backups on one control-plane host, copied to a real S3 server, to another host by SFTP, and to a disk."""

import json
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.components.etcd.backup import JOB
from kbootstrap.lab.spec import standard
from tests.support.e2e.backups import CHECK_FAILED, DIRECTORY, ETCDCTL, KEEP, PROGRAM, STAMP
from tests.support.e2e.damage import follow_advice
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.object_store import SECRET_KEY, ObjectStore, bucket_target
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.75.0/24")
RCLONE = "/etc/kbootstrap/backup/rclone.conf"
PLACES = ["cp1", "disk", "offsite", "vault"]


@pytest.fixture(scope="module")
def key() -> Any:
    return pyrage.x25519.Identity.generate()


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ObjectStore]:
    store = ObjectStore(tmp_path_factory.mktemp("s3"), str(SUBNET[1]))
    yield store
    store.stop()


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory, store: ObjectStore, key: Any) -> Testbed:
    testbed = testbeds(standard(name=f"{PREFIX}bak", subnet=SUBNET, control_planes=1, workers=0, bare=1))
    store.start()
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", testbed.directory / "vault-key"], check=True)
    testbed.ssh("bare1", "cat >>~/.ssh/authorized_keys", stdin=(testbed.directory / "vault-key.pub").read_text())
    testbed.ssh("bare1", "mkdir -p /srv/backups")
    testbed.ssh("cp1", "mkdir -p /mnt/backup")
    testbed.write({"backup": backup_section(testbed, store, key)})
    testbed.run("up").expect(0, "is ready")
    return testbed


def backup_section(testbed: Testbed, store: ObjectStore, key: Any) -> dict[str, Any]:
    vault = testbed.spec.hosts["bare1"].address
    return {
        "recipients": [str(key.to_public())],
        "schedule": "off",
        "keep": KEEP,
        "targets": {
            "offsite": bucket_target(store, "backups", testbed.directory),
            "vault": {
                "type": "sftp",
                "path": "/srv/backups",
                "options": {"host": str(vault), "user": "root"},
                "secrets": {"key_pem": {"file": "vault-key"}},
            },
            "disk": {"type": "local", "path": "/mnt/backup"},
        },
    }


def listed(testbed: Testbed) -> dict[str, Any]:
    """The output of `backup list`."""
    found: dict[str, Any] = json.loads(testbed.run("backup", "list", "--json").expect().out)
    return found


def places(testbed: Testbed) -> dict[str, list[str]]:
    """The locations of the valid copies of each backup."""
    return {kept["id"]: sorted(kept["good"]) for kept in listed(testbed)["backups"]}


def made(testbed: Testbed) -> str:
    """Create a backup and return its ID."""
    found: str = json.loads(testbed.run("backup", "run", "--json").expect().out)["cp1"]
    return found


def require_nothing_half_made(testbed: Testbed, store: ObjectStore) -> None:
    """Assert that no temporary file is left, and that every backup with an ID.json is intact everywhere."""
    assert testbed.ssh("cp1", f"find {DIRECTORY} /mnt/backup -name '.new*'") == ""
    assert testbed.ssh("bare1", "find /srv -name '.new*'") == ""
    assert not list(store.directory.rglob(".new*"))
    testbed.run("backup", "verify", "--all").expect()


def test_a_backup_is_everywhere_and_opens_with_the_key(
    testbed: Testbed, store: ObjectStore, key: Any, tmp_path: Path
) -> None:
    backup = made(testbed)
    assert places(testbed)[backup] == PLACES
    encrypted = store.directory / "backups/prod" / testbed.spec.name / f"{backup}.tar.age"
    (tmp_path / "backup.tar").write_bytes(pyrage.decrypt(encrypted.read_bytes(), [key]))
    names = subprocess.run(["tar", "-tf", tmp_path / "backup.tar"], capture_output=True, text=True, check=True).stdout
    assert names.split() == ["manifest.json", "etcd.db", "keys.tar", "inventory.yml"]
    testbed.run("backup", "verify").expect(0, "offsite", "vault", "disk")
    require_nothing_half_made(testbed, store)


def test_no_secret_is_exposed(testbed: Testbed) -> None:
    assert testbed.ssh("cp1", f"stat -c '%a %U' {RCLONE}") == "600 root"
    testbed.ssh("cp1", f"sed -i s/{SECRET_KEY}/other/ {RCLONE}")
    plan = testbed.run("plan").expect(2, RCLONE, "secret, not shown")
    assert SECRET_KEY not in plan.text
    testbed.run("up").expect()
    assert testbed.plan() == {}
    assert testbed.ssh("cp1", f"journalctl --no-pager | grep -c {SECRET_KEY} || true") == "0"


def test_pruning_keeps_the_latest_backups_and_the_rehearsed_one(testbed: Testbed) -> None:
    rehearsed = made(testbed)
    record = json.dumps({"id": rehearsed, "at": "2026-01-01T00:00:00Z", "by": "a test", "ok": True})
    testbed.ssh("cp1", f"{PROGRAM} note {rehearsed} rehearsed", stdin=record)
    newer = [made(testbed) for _ in range(3)]
    assert places(testbed) == dict.fromkeys([rehearsed, *newer[1:]], PLACES)


def test_generations(testbed: Testbed) -> None:
    """Retention of 60 daily backups, simulated by backdated copies of a valid one."""
    backup = made(testbed)
    now = datetime.now(UTC)
    days = [now - timedelta(days=number) for number in range(1, 61)]
    testbed.ssh(
        "cp1",
        "set -e\n" + "\n".join(_as_if_made(backup, f"{testbed.spec.name}-{day:{STAMP}}-cp1", day) for day in days),
    )
    keep = {"last": 2, "daily": 7, "weekly": 4, "monthly": 2}
    stored = json.loads(testbed.ssh("cp1", f"cat {JOB.config}"))
    stored["config"]["keep"] |= keep
    testbed.ssh("cp1", f"cat >{JOB.config}", stdin=json.dumps(stored))
    testbed.run("backup", "prune", "--plan").expect(0, "would be deleted")
    assert len(places(testbed)) >= 60
    testbed.run("backup", "prune").expect()
    left = sorted((now - _time(name)).days for name in places(testbed) if name.endswith("cp1") and _time(name) < now)
    assert set(range(1, 6)) <= set(left), left
    assert 7 <= len(left) <= 7 + 4 + 2 + 3, left
    assert max(left) >= 15, left
    testbed.ssh(
        "cp1", f"cd {DIRECTORY} && for old in $(grep -l '\"revision\":1,' *.json); do rm -f ${{old%.json}}.*; done"
    )
    testbed.run("up").expect()


def _as_if_made(backup: str, other: str, when: datetime) -> str:
    """A shell command that copies a backup on its host with another name and time, and a lower revision."""
    change = f's/{backup}/{other}/; s/"made":"[^"]*/"made":"{when:%FT%TZ}/; s/"revision":[0-9]*/"revision":1/'
    return f"cd {DIRECTORY}; cp {backup}.tar.age {other}.tar.age; sed '{change}' {backup}.json >{other}.json"


def _time(backup: str) -> datetime:
    return datetime.strptime(backup.split("-")[-2], STAMP).replace(tzinfo=UTC)


def test_the_store_is_down(testbed: Testbed, store: ObjectStore) -> None:
    before = made(testbed)
    store.stop()
    try:
        testbed.run("backup", "run").expect(1, "offsite: cannot be written", "connection refused")
        testbed.run("status").expect(CHECK_FAILED, "its last backup", "offsite: cannot be written")
    finally:
        store.start()
    assert places(testbed)[before] == PLACES
    require_nothing_half_made(testbed, store)
    assert {command.partition(" --limit ")[0] for command in follow_advice(testbed)} == {"kbootstrap backup run"}
    testbed.run("status").expect(0, "last good")


def test_wrong_credentials(testbed: Testbed, store: ObjectStore) -> None:
    before = made(testbed)
    testbed.ssh("cp1", f"sed -i s/{SECRET_KEY}/wrong/ {RCLONE}")
    outcome = testbed.run("backup", "run").expect(1, "offsite: cannot be written", "credentials are refused")
    assert SECRET_KEY not in outcome.text
    testbed.run("up").expect()  # it takes a backup, since the last one has failed
    copies = places(testbed)
    assert ("offsite" in copies[before], copies[max(copies)]) == (True, PLACES)
    require_nothing_half_made(testbed, store)


def test_the_bucket_is_gone(testbed: Testbed, store: ObjectStore) -> None:
    before = made(testbed)
    bucket = store.directory / "backups"
    bucket.rename(store.directory / "elsewhere")
    try:
        testbed.run("backup", "run").expect(1, "offsite: cannot be written", "its bucket is gone")
        assert not bucket.exists()
    finally:
        (store.directory / "elsewhere").rename(bucket)
    assert places(testbed)[before] == PLACES
    require_nothing_half_made(testbed, store)


def test_not_enough_free_space(testbed: Testbed, store: ObjectStore) -> None:
    before = made(testbed)
    small_disk(testbed, "64m")
    testbed.run("backup", "run").expect(1, "MiB free, and a backup needs", "nothing was written")
    assert testbed.ssh("cp1", f"ls {DIRECTORY}") == "last.json"
    other_disk(testbed)
    assert places(testbed)[before] == PLACES


def test_the_disk_fills_while_the_snapshot_is_taken(testbed: Testbed, store: ObjectStore) -> None:
    before = made(testbed)
    small_disk(testbed, "140m")
    # Another process fills the disk after the free-space check.
    testbed.ssh(
        "cp1",
        f"mv {ETCDCTL} {ETCDCTL}.real; cat >{ETCDCTL}; chmod 755 {ETCDCTL}",
        stdin=f'#!/bin/sh\ncase "$*" in *"snapshot save"*) '
        f"dd if=/dev/zero of={DIRECTORY}/others bs=1M 2>/dev/null;; esac\n"
        f'exec {ETCDCTL}.real "$@"\n',
    )
    try:
        testbed.run("backup", "run").expect(1, "the snapshot could not be taken", "no space left on device")
        assert "no space left" in testbed.ssh("cp1", f"cat {DIRECTORY}/last.json")
        assert testbed.ssh("cp1", f"ls {DIRECTORY}") == "last.json\nothers"
    finally:
        testbed.ssh("cp1", f"mv {ETCDCTL}.real {ETCDCTL}")
        other_disk(testbed)
    assert places(testbed)[before] == PLACES
    require_nothing_half_made(testbed, store)


def small_disk(testbed: Testbed, size: str) -> None:
    testbed.ssh("cp1", f"mount -t tmpfs -o size={size},mode=0700 tmpfs {DIRECTORY}")


def other_disk(testbed: Testbed) -> None:
    testbed.ssh("cp1", f"umount {DIRECTORY}")


def test_the_member_is_down(testbed: Testbed, store: ObjectStore) -> None:
    before = made(testbed)
    testbed.ssh("cp1", "systemctl stop etcd")
    try:
        testbed.run("backup", "run").expect(1, "the etcd member of cp1 does not respond")
    finally:
        testbed.ssh("cp1", "systemctl start etcd")
    assert places(testbed)[before] == PLACES
    require_nothing_half_made(testbed, store)


def test_the_clock_is_set_back(testbed: Testbed) -> None:
    """Simulated by a backup dated in the future, because lab hosts share this machine's clock."""
    backup = made(testbed)
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    future = f"{testbed.spec.name}-{tomorrow:{STAMP}}-cp1"
    testbed.ssh("cp1", _as_if_made(backup, future, tomorrow))
    before = places(testbed)
    testbed.run("backup", "run").expect(1, "the clock was set back", f"{future} is newer", "nothing was pruned")
    assert set(before) < set(places(testbed))
    testbed.ssh("cp1", f"rm {DIRECTORY}/{future}.*")
    made(testbed)


def test_a_killed_run_leaves_nothing_and_is_reported(testbed: Testbed, store: ObjectStore) -> None:
    before = made(testbed)
    testbed.run("backup", "schedule", "*-*-* 03:00:00").expect(0, "03:00:00")
    testbed.ssh("cp1", "systemctl start --no-block etcd-backup.service")
    wait_until(lambda: testbed.ssh("cp1", f"ls {DIRECTORY}/.running || true") != "", seconds=60, what="a run")
    testbed.ssh("cp1", "systemctl kill --signal=KILL etcd-backup.service")
    wait_until(
        lambda: not json.loads(testbed.ssh("cp1", f"cat {DIRECTORY}/last.json"))["ok"], seconds=60, what="a note of it"
    )
    testbed.run("status").expect(CHECK_FAILED, "it was killed")
    assert places(testbed)[before] == PLACES
    made(testbed)
    require_nothing_half_made(testbed, store)


def test_a_damaged_copy_is_found(testbed: Testbed, store: ObjectStore) -> None:
    backup = made(testbed)
    copy = store.directory / "backups/prod" / testbed.spec.name / f"{backup}.tar.age"
    content = bytearray(copy.read_bytes())
    content[len(content) // 2] ^= 1
    copy.write_bytes(content)
    assert places(testbed)[backup] == PLACES, "the size does not reveal the damage"
    testbed.run("backup", "verify").expect(CHECK_FAILED, "offsite", "the digest of its file is")
    assert places(testbed)[backup] == [place for place in PLACES if place != "offsite"]
    testbed.run("status").expect(CHECK_FAILED, "is damaged")
    assert follow_advice(testbed) == [f"kbootstrap backup run --limit {backup.rpartition('-')[2]}"]
    newer = [made(testbed), made(testbed)]
    assert places(testbed) == {**dict.fromkeys(newer, PLACES), **_rehearsed(testbed)}


def _rehearsed(testbed: Testbed) -> dict[str, list[str]]:
    return {kept["id"]: sorted(kept["good"]) for kept in listed(testbed)["backups"] if kept["rehearsed"]}


def test_the_timer_fires_and_can_be_removed(testbed: Testbed) -> None:
    before = set(places(testbed))
    testbed.run("backup", "schedule", "*:*:0/20").expect(0, "*:*:0/20")
    wait_until(lambda: len(set(places(testbed)) - before) >= 1, seconds=120, what="a backup by the timer")
    assert testbed.ssh("cp1", "systemctl show --value -p Result etcd-backup.service") == "success"
    testbed.run("backup", "schedule", "off").expect(0, "on demand only", "no timer")
    ended = "while systemctl is-active etcd-backup.service | grep -q activating; do sleep 0.5; done"
    testbed.on_all(ended, testbed.control_planes)  # a backup in progress continues
    assert testbed.ssh("cp1", "systemctl list-timers --all --no-legend etcd-backup.timer") == ""
    testbed.run("backup", "schedule", "every full moon").expect(3, "not a calendar event")
    assert testbed.plan() == {}


def test_a_reset_keeps_local_backups_and_a_bare_host_is_restored_by_sftp(
    testbed: Testbed, key: Any, tmp_path: Path
) -> None:
    testbed.kubectl("create configmap before --from-literal=a=b")
    backup = made(testbed)
    testbed.run("reset", "--yes", "--keep-data").expect()
    kept = testbed.ssh("cp1", "find /var/backups/kbootstrap -type f").splitlines()
    assert any(path.endswith(f"/backups/{backup}.tar.age") for path in kept), kept
    assert testbed.ssh("cp1", "ls -d /etc/kubernetes/pki /var/lib/kbootstrap 2>/dev/null || true") == ""
    identity = tmp_path / "key.txt"
    identity.write_text(f"{key}\n")
    outcome = testbed.run("restore", "--from", "vault", "--identity", str(identity), "--yes", timeout=900)
    outcome.expect(0, f"{backup} from vault", "restored in")
    testbed.note(outcome.timing)
    assert testbed.kubectl("get configmap before --output=jsonpath='{.data.a}'") == "b"
