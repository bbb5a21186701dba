"""One cluster has many bad days while its timers fire. Whatever `backup list` then offers restores from the target."""

import json
import os
import random
import re
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count, cycle, islice

import pyrage
import pytest

from kbootstrap.facts.installed.changes import parse_segment
from kbootstrap.lab.lab import Lab
from tests.support.e2e.continuous import Continuous
from tests.support.e2e.journey import QUOTA
from tests.support.e2e.members import wait_for_no_quorum
from tests.support.e2e.shop import Shop
from tests.support.e2e.versions import NEWER
from tests.support.e2e.waiting import wait_until

MOMENTS, PERIOD_MINUTES = 20, 4
LATE_SECONDS = 30
"""A recorder that catches up after a restart of etcd has only the times of arrival."""
SECRETS = ("get", "secrets", "--namespace=ledger", "--output=jsonpath={.items[*].metadata.name}")
KEEP = {"last": 1, "daily": 0, "weekly": 0, "monthly": 0}


@dataclass
class History:
    continuous: Continuous
    shop: Shop
    sent: dict[str, float] = field(default_factory=dict)
    """When each Secret of the ledger was requested."""
    acknowledged: dict[str, tuple[int, float]] = field(default_factory=dict)
    """Its revision, and the time of the response."""
    snapshots: set[str] = field(default_factory=set)
    """All that were ever at the target."""
    events: dict[str, float] = field(default_factory=dict)
    keys: dict[str, str] = field(default_factory=dict)
    """The file with the private key of each recipient."""
    listing: dict = field(default_factory=dict)

    @contextmanager
    def writing(self):
        """Create a Secret every few seconds, and append the time to a file in the volume."""
        testbed, done, node = self.continuous.testbed, threading.Event(), self.shop.pod("spec.nodeName")
        volume = self.shop.kubectl("get pvc data --output=jsonpath={.spec.volumeName}")
        path = testbed.kubectl(f"get pv {volume} --output=jsonpath={{.spec..path}}")
        testbed.ssh(node, f"systemd-run sh -c 'while sleep 2; do date +%s >>{path}/.clock; done'")

        def write():
            for name in map("s{}".format, count()):
                if done.wait(4):
                    return
                self.snapshots |= {file.name for file in self.continuous.directory.glob("*.tar.age")}
                self.sent[name] = time.time()
                with suppress(AssertionError, subprocess.TimeoutExpired):
                    created = json.loads(self.shop.kubectl(f"create secret generic {name} --output=json"))
                    self.acknowledged[name] = int(created["metadata"]["resourceVersion"]), time.time()

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()

    def settle(self, event):
        """Wait until the target offers the present, which is then noted as the end of an event."""
        since = time.time()
        wait_until(lambda: self.list_windows()[-1][1] > since + 5, seconds=240, what=f"a moment after {event}")
        self.events[event] = self.windows[-1][1]
        self.continuous.testbed.note(f"{time.strftime('%T')} {event}: offered after {time.time() - since:.0f} s")

    def list_windows(self):
        self.listing = self.continuous.listing()
        return self.windows

    @property
    def windows(self):
        offered = (one for one in self.listing["windows"] if "offsite" in one["locations"])
        return sorted((seconds(one["since"]), seconds(one["until"])) for one in offered)

    def options(self, moment):
        """The options that select a moment, with the one private key that `backup list` names for it."""
        since = max(since for since, until in self.windows if since <= moment <= until)
        base = next(one for one in self.listing["backups"] if seconds(one["made"]) < since and "offsite" in one["good"])
        to = datetime.fromtimestamp(moment, UTC).isoformat()
        return "--from", "offsite", "--to", to, "--identity", self.keys[base["recipients"][0]]

    def require_ledger(self, moment, outcome, names):
        revision, found = int(re.findall(r"\(revision\s+(\d+)", outcome.text)[0]), set(names.split())
        assert found & self.acknowledged.keys() == {
            name for name, one in self.acknowledged.items() if one[0] <= revision
        }
        assert found >= {name for name, one in self.acknowledged.items() if one[1] < moment - LATE_SECONDS}
        assert all(self.sent[name] <= moment for name in found)

    def draw(self):
        """Draw moments by the seed, from each offered period in turn."""
        chance, start = random.Random(os.environ.get("SEED", "1")), self.events["the start"]
        periods = [(max(since, start), until) for since, until in self.windows if until > start]
        chance.shuffle(periods)
        return sorted(chance.uniform(*period) for period in islice(cycle(periods), MOMENTS))


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


def fill_etcd(history):
    testbed = history.continuous.testbed
    testbed.ssh(
        "cp1", "for n in $(seq 100); do head -c 1000000 /dev/zero | etcdctl put /filler || break; done", timeout=300
    )
    assert "NOSPACE" in testbed.ssh("cp1", "etcdctl alarm list")
    testbed.run("backup", "run", "--limit", "cp1").expect()
    testbed.run("etcd", "defrag", "--compact", "--yes").expect()


def rotate_all(history):
    history.continuous.testbed.run("rotate", "all", "--yes", timeout=1800).expect()


def upgrade(history):
    history.continuous.testbed.run("upgrade", "--to", NEWER, "--no-probes", "--no-verify", timeout=1200).expect()


def replace_recipient(history):
    testbed, key = history.continuous.testbed, pyrage.x25519.Identity.generate()
    (testbed.directory / "new-key.txt").write_text(f"{key}\n")
    history.keys[str(key.to_public())] = "new-key.txt"
    testbed.change({"backup": {"recipients": [str(key.to_public())]}})
    testbed.run("up").expect()


def recover(history):
    testbed = history.continuous.testbed
    testbed.on_all("systemctl stop etcd && rm -r /var/lib/etcd/member", ("cp2", "cp3"))
    wait_for_no_quorum(testbed, "cp1")
    testbed.run("recover", "--yes", "--no-verify").expect()


def lose_target(history):
    history.continuous.store.stop()
    try:
        time.sleep(60)
        history.continuous.testbed.run("status").expect(7, "etcd's changes were last saved to offsite")
    finally:
        history.continuous.store.start()


@pytest.fixture(scope="module")
def history(continuous):
    """The history, after which all hosts are off."""
    testbed = continuous.testbed
    testbed.change({"etcd": {"quota_bytes": QUOTA}, "backup": {"schedule": f"*:0/{PERIOD_MINUTES}", "keep": KEEP}})
    testbed.run("up").expect()
    testbed.kubectl("create namespace ledger")
    first = pyrage.x25519.Identity.from_str(continuous.identity.read_text().strip())
    found = History(continuous, Shop(testbed, "ledger"), keys={str(first.to_public()): str(continuous.identity)})
    found.shop.create()
    with found.writing():
        found.settle("the start")
        for event in (fill_etcd, rotate_all, upgrade, replace_recipient, recover, lose_target):
            event(found)
            found.settle(event.__name__)
    testbed.run("backup", "prune").expect()
    testbed.note(testbed.run("backup", "list").expect(0, "need the private key of").out)
    testbed.on_all("systemctl stop etcd-backup.timer", testbed.control_planes)
    found.list_windows()
    for host in testbed.spec.hosts:
        testbed.lab.power_off(host)
    return found


def test_pruning_has_kept_every_period_and_changes_are_stored_about_once(history):
    directory = history.continuous.directory
    assert history.snapshots - {file.name for file in directory.glob("*.tar.age")}, "some were pruned"
    for event, moment in history.events.items():
        assert any(since <= moment <= until for since, until in history.windows), event
    ranges = [range(one.after, one.last) for file in directory.rglob("*.age") if (one := parse_segment(file.name))]
    copies = sum(map(len, ranges)) / len(set().union(*ranges))
    history.continuous.testbed.note(f"each change is at the target {copies:.2f} times")
    assert copies < 2


def test_offered_moments_equal_the_ledger(history):
    for moment in history.draw():
        looked = history.continuous.testbed.run("backup", "kubectl", *history.options(moment), "--", *SECRETS).expect()
        assert "may not restore" not in looked.text
        history.require_ledger(moment, looked, looked.out)


@pytest.mark.parametrize("number", [1, MOMENTS // 2, MOMENTS - 1])
def test_a_moment_is_restored_onto_bare_hosts_with_its_volume(history, number):
    testbed, moment = history.continuous.testbed, history.draw()[number]
    testbed.lab.down()
    Lab.up(testbed.spec)
    restored = testbed.run("restore", *history.options(moment), "--yes", "--no-verify").expect()
    history.require_ledger(moment, restored, testbed.kubectl(" ".join(SECRETS)))
    history.shop.require_restored()
    offset = int(history.shop.shell("tail -n 1 /data/.clock")) - moment
    testbed.note(f"restored in {restored.seconds:.0f} s, with the volume of {offset:+.0f} s")
    assert abs(offset) < 3 * 60 * PERIOD_MINUTES, "a run may fail while the API or the target is down"
