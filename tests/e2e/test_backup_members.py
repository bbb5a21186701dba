"""Backups with three etcd members: which host takes them, when, and whether the members' data is consistent."""

import json
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e.backups import CHECK_FAILED, DIRECTORY, ETCDCTL, KEEP, PROGRAM, STAMP
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.75.0/24")
STAGGER = 30
"""Seconds from one host's backup to the next one's (components/etcd/backup.py)."""


@pytest.fixture(scope="module")
def identity(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("keys") / "key.txt"
    path.write_text(f"{pyrage.x25519.Identity.generate()}\n")
    return path


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ObjectStore]:
    store = ObjectStore(tmp_path_factory.mktemp("s3"), str(SUBNET[1]))
    yield store
    store.stop()


@pytest.fixture(scope="module")
def section(identity: Path) -> dict[str, Any]:
    """The inventory's backup section; tests may change it."""
    key = pyrage.x25519.Identity.from_str(identity.read_text().strip())
    return {"recipients": [str(key.to_public())], "schedule": "off", "keep": {**KEEP, "last": 4}}


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory, store: ObjectStore, section: dict[str, Any]) -> Testbed:
    testbed = testbeds(standard(name=f"{PREFIX}bak", subnet=SUBNET, control_planes=3, workers=0))
    section["targets"] = {"offsite": bucket_target(store, "backups", testbed.directory)}
    testbed.write({"backup": section})
    store.start()
    testbed.run("up").expect(0, "is ready")
    return testbed


def made(testbed: Testbed, *hosts: str) -> dict[str, str]:
    """Create backups on these hosts, or by default on the leader, and return their IDs by host."""
    limit = [word for host in hosts for word in ("--limit", host)]
    found: dict[str, str] = json.loads(testbed.run("backup", "run", "--json", *limit).expect().out)
    return found


def manifest(testbed: Testbed, host: str, backup: str) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(testbed.ssh(host, f"cat {DIRECTORY}/{backup}.json"))
    return found


def hashed(testbed: Testbed, host: str, backup: str) -> dict[str, int]:
    """The member hashes recorded in a backup."""
    found: dict[str, int] = manifest(testbed, host, backup)["hashkv"]["members"]
    return found


def copies(testbed: Testbed) -> dict[str, list[str]]:
    """The locations of the valid copies of each backup."""
    listed = json.loads(testbed.run("backup", "list", "--json").expect().out)
    return {kept["id"]: sorted(kept["good"]) for kept in listed["backups"]}


def the_leader(testbed: Testbed) -> str:
    (host,) = made(testbed)
    return host


@contextmanager
def wrapped(testbed: Testbed, host: str, script: str) -> Iterator[None]:
    """Wrap etcdctl on a host with `script`, in which `$real` is the original binary."""
    text = f'#!/bin/bash\nreal={ETCDCTL}.real\n{script}\nexec $real "$@"\n'
    testbed.ssh(host, f"mv {ETCDCTL} {ETCDCTL}.real; cat >{ETCDCTL}; chmod 755 {ETCDCTL}", stdin=text)
    try:
        yield
    finally:
        testbed.ssh(host, f"mv {ETCDCTL}.real {ETCDCTL}")


def wrong_hash(endpoint: str) -> str:
    """A shell snippet that falsifies the hash reported by the member at an endpoint."""
    return (
        f'if [[ "$*" == *hashkv* && $ETCDCTL_ENDPOINTS == *{endpoint}* ]]; then'
        """ $real "$@" | sed -E 's/"hash":[0-9]+/"hash":1/'; exit; fi"""
    )


def test_the_members_are_compared(testbed: Testbed) -> None:
    ((host, backup),) = made(testbed).items()
    members = hashed(testbed, host, backup)
    assert set(members) == set(testbed.control_planes)
    assert len(set(members.values())) == 1


def test_a_diverged_peer_is_reported(testbed: Testbed) -> None:
    host, other = testbed.control_planes[:2]
    with wrapped(testbed, host, wrong_hash(str(testbed.spec.hosts[other].address))):
        output = testbed.ssh(host, f"{PROGRAM} run 2>&1")
    assert "the etcd members have different data" in output
    assert f"the keys of {other} at revision" in output


def test_a_member_that_differs_from_the_majority_takes_no_backup(testbed: Testbed) -> None:
    host = testbed.control_planes[0]
    before = copies(testbed)
    with wrapped(testbed, host, wrong_hash(str(testbed.spec.hosts[host].address))):
        testbed.run("backup", "run", "--limit", host).expect(1, "differs from the other members: it may be corrupt")
    assert copies(testbed) == before
    assert testbed.ssh(host, f"find {DIRECTORY} -name '.new*'") == ""


def test_members_that_are_down_are_left_out(testbed: Testbed) -> None:
    """Without a quorum, the run fails, but keeps and copies the data, which is then most valuable."""
    host, *others = testbed.control_planes
    for number, other in enumerate(others, 1):
        testbed.ssh(other, "systemctl stop etcd")
        try:
            if other == others[-1]:
                failed = testbed.run("backup", "run", "--limit", host).expect(1, "had no quorum")
                backup = re.findall(rf"(\S+) is on {host}, but", failed.text)[0]
            else:
                (backup,) = made(testbed, host).values()
            assert set(hashed(testbed, host, backup)) == {host, *others[number:]}
            assert "offsite" in copies(testbed)[backup]
        finally:
            if other == others[-1]:
                testbed.on_all("systemctl start etcd", others)
    testbed.on_all("etcdctl endpoint health", testbed.control_planes)


def test_two_hosts_at_once(testbed: Testbed) -> None:
    hosts = testbed.control_planes[:2]
    with ThreadPoolExecutor(2) as pool:
        outcomes = list(pool.map(lambda host: made(testbed, host), hosts))
    there = copies(testbed)
    for outcome in outcomes:
        ((host, backup),) = outcome.items()
        assert there[backup] == sorted([host, "offsite"])


def test_two_runs_on_one_host(testbed: Testbed) -> None:
    host = testbed.control_planes[0]
    with wrapped(testbed, host, 'case "$*" in *"snapshot save"*) sleep 8;; esac'):
        with testbed.start("backup", "run", "--limit", host) as first:
            wait_until(lambda: testbed.ssh(host, f"ls {DIRECTORY}/.running || true") != "", seconds=30, what="a run")
            testbed.run("backup", "run", "--limit", host).expect(0, "wait")
            out, err = first.communicate(timeout=60)
        assert first.returncode == 0, out + err


def test_an_unreachable_store_does_not_prevent_local_backups(testbed: Testbed, store: ObjectStore) -> None:
    before = copies(testbed)
    store.stop()
    try:
        outcome = testbed.run("backup", "run", *(word for host in testbed.control_planes for word in ("--limit", host)))
        outcome.expect(1, "offsite: cannot be written")
        for host in testbed.control_planes:
            last = json.loads(testbed.ssh(host, f"cat {DIRECTORY}/last.json"))
            assert not last["ok"]
            assert testbed.ssh(host, f"ls {DIRECTORY}/{last['id']}.json {DIRECTORY}/{last['id']}.tar.age")
    finally:
        store.start()
    good = copies(testbed)
    assert any("offsite" in good.get(backup, ()) for backup in before)
    made(testbed)


def test_only_the_leaders_host_uploads(testbed: Testbed, section: dict[str, Any]) -> None:
    section["upload"] = "one"
    testbed.write({"backup": section})
    testbed.run("up").expect()
    leader = the_leader(testbed)
    backups = made(testbed, *testbed.control_planes)
    there = copies(testbed)
    assert {host: "offsite" in there[backup] for host, backup in backups.items()} == {
        host: host == leader for host in testbed.control_planes
    }


def test_hosts_take_turns(testbed: Testbed) -> None:
    """With a one-time schedule, the hosts back up one after another."""
    made(testbed)
    before = set(copies(testbed))
    soon = datetime.now(UTC) + timedelta(seconds=25)
    testbed.run("backup", "schedule", f"{soon:%Y-%m-%d %H:%M:%S} UTC").expect()
    hosts = testbed.control_planes
    wait_until(lambda: len(set(copies(testbed)) - before) >= len(hosts), seconds=200, what="a backup of each host")
    times = {backup.rpartition("-")[2]: _time(backup) for backup in set(copies(testbed)) - before}
    late = [(times[host] - soon).total_seconds() for host in hosts]
    testbed.note(f"timers fired at {late} s")
    for number, seconds in enumerate(late):
        assert number * STAGGER - 1 <= seconds <= number * STAGGER + 20, late


def _time(backup: str) -> datetime:
    return datetime.strptime(backup.split("-")[-2], STAMP).replace(tzinfo=UTC)


def test_status_reports_an_overdue_backup(testbed: Testbed) -> None:
    testbed.run("backup", "schedule", "*:*:0/10").expect()
    wait_until(lambda: "last good" in testbed.run("status").text, seconds=60, what="a backup")
    testbed.run("status").expect(0, "last good")
    testbed.on_all("systemctl stop etcd-backup.timer", testbed.control_planes)
    wait_until(
        lambda: (
            not any(
                testbed.on_all("systemctl is-active etcd-backup.service || true", testbed.control_planes)[host]
                == "activating"
                for host in testbed.control_planes
            )
        ),
        seconds=100,
        what="the end of runs",
    )
    time.sleep(16)
    testbed.run("status").expect(CHECK_FAILED, "overdue: the last valid one is", "one is due every 0:00:10")
    testbed.run("backup", "schedule", "off").expect()
    testbed.run("status").expect(0, "last good")
