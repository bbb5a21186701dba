"""Finding, fetching and reading the chain of changes that leads to a moment."""

import base64
import gzip
import hashlib
import json
import subprocess
from datetime import timedelta
from itertools import pairwise
from types import SimpleNamespace

import pyrage
import pytest

from kbootstrap.backups.archives.errors import BackupDamaged, BackupMissing, BackupUnusable
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.opening import open_backup
from kbootstrap.backups.archives.sources import HostDirectory
from kbootstrap.facts.installed.changes import parse_segment
from kbootstrap.transport.connection import Result
from tests.support.backup_files import BACKUP, MADE, BackupFactory
from tests.support.preflight_facts import cluster

CLUSTER_ID = "cdf818194e3a8c32"


def at(revision):
    """One revision is written each second; the snapshot has revision 42."""
    return MADE + timedelta(seconds=revision - 42)


class Store:
    def __init__(self, directory):
        self.factory, self.directory, self.events = BackupFactory(directory), directory, []
        self.factory.make()
        (directory / "changes").mkdir()

    def segment(self, after, last, host="cp1", *, late=0, value="v", skip=0, cluster_id=CLUSTER_ID):
        """Write a segment in which revision N sets the key N. With `late`, all arrive that long after its last one."""
        ms = {
            revision: int(at(last + late if late else revision).timestamp() * 1000)
            for revision in range(after, last + 1)
        }
        lines = ""
        for revision in (revision for revision in ms if revision != skip):
            entry = {"key": base64.b64encode(b"%d" % revision).decode(), "mod_revision": revision, "value": value}
            lines += f"{ms[revision]} {json.dumps({'Events': [{'kv': entry}]})}\n"
        content = pyrage.encrypt(gzip.compress(lines.encode()), [self.factory.key.to_public()])
        since, digest = int(at(after).timestamp() * 1000), hashlib.sha256(content).hexdigest()[:16]
        file = self.directory / f"changes/{since}-{ms[last]}-{after}-{last}-{digest}-{cluster_id}-{host}.gz.age"
        file.write_bytes(content)
        return file

    def chain(self, *bounds, host="cp1"):
        return [self.segment(after, last, host) for after, last in pairwise(bounds)]

    def open(self, to=None, backup="latest", **more):
        text = to.isoformat() if hasattr(to, "isoformat") else to and str(to)
        selection = BackupSelection(self.factory.identity, backup, str(self.directory), to=text, **more)
        with open_backup(cluster(), selection, self.events.append) as opened:
            return opened

    def refusal(self, to=None):
        with pytest.raises(BackupUnusable) as caught:
            self.open(to)
        return caught.value


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path)


def test_latest_has_all_changes_and_an_id_alone_has_none(store):
    store.chain(10, 25, 40, 55, 70)  # the snapshot is newer than the first segments
    assert sorted(store.open().changes.values) == [b"%d" % revision for revision in range(43, 71)]
    assert store.open(backup=BACKUP).changes is None


@pytest.mark.parametrize("revision", [43, 54, 55, 56, 70])
def test_a_time_or_a_revision_selects_exactly_that_state(store, revision):
    store.chain(40, 55, 70)
    assert [store.open(to).revision for to in (revision, at(revision))] == [revision] * 2
    assert store.open(revision, BACKUP).at == at(revision)


def test_a_newer_snapshot_wins_over_older_changes(store):
    store.chain(10, 25, 40)
    assert store.open().changes is None


def test_overlapping_segments_after_a_crash_do_not_mix(store):
    store.chain(40, 55, 70, 85)
    store.segment(55, 65, value="b3RoZXI=")
    assert {value.base64 for value in store.open().changes.values.values()} == {"v"}


def test_a_host_that_caught_up_is_not_asked_for_a_time(store):
    store.segment(40, 100, "cp2", late=5)
    store.chain(40, 55, 70)
    assert store.open(at(60)).revision == 60


def test_changes_of_another_etcd_cluster_are_not_replayed(store):
    store.segment(40, 55, cluster_id="abc")
    assert f"pass {BACKUP} as the backup" in store.refusal(at(50)).hint


def test_two_clusters_that_record_at_the_same_time_are_not_guessed_between(store):
    store.chain(40, 55, 70, 85, 100)
    store.segment(30, 40, "cp2", cluster_id="abc")  # before a restore
    assert store.open(at(50)).revision == 50
    store.segment(40, 99, "cp2", cluster_id="abc")  # abandoned, and back
    assert store.open(at(60)).revision == 60
    error = store.refusal()
    assert f"{BACKUP} --to 100" in error.output
    assert "etcd cluster abc on cp2" in error.output
    assert store.open(100, BACKUP).revision == 100


@pytest.mark.parametrize("fault", ["corrupt", "missing"])
def test_a_bad_piece_is_named_and_the_last_good_moment_offered(store, fault):
    _, piece, *_ = store.chain(40, 55, 70, 85, 200)
    piece.write_bytes(b"") if fault == "corrupt" else piece.unlink()
    for to in (80, at(60), None):
        error = store.refusal(to)
        assert (
            f"{piece.name} is corrupt" if fault == "corrupt" else "(revisions 56 to 70) are missing"
        ) in error.output
        assert store.open(error.hint.rpartition("--to ")[2]).revision == 55


def test_another_hosts_chain_replaces_a_damaged_one(store):
    piece = store.chain(40, 55, 70)[0]
    store.chain(35, 52, 69, host="cp2")
    piece.write_bytes(b"x")
    assert store.open().revision == 70
    assert any(f"{piece.name} is corrupt" in getattr(event, "text", "") for event in store.events)


def test_a_damaged_snapshot_is_named(store):
    store.chain(40, 55)
    (store.directory / f"{BACKUP}.tar.age").write_bytes(b"x")
    assert f"{BACKUP}.tar.age is truncated" in store.refusal(50).output


def test_a_segment_that_lacks_a_revision_is_refused(store):
    store.segment(40, 55)
    store.segment(55, 70, skip=60)
    with pytest.raises(BackupDamaged, match="lacks revision 60") as caught:
        store.open()
    assert store.open(caught.value.hint.rpartition("--to ")[2]).revision == 55


def test_moments_outside_the_window_are_refused(store):
    assert "no changes were recorded" in store.refusal(at(50)).output
    store.chain(40, 55)
    assert "backup list" in store.refusal(at(41)).hint
    assert store.open(store.refusal(at(500)).hint.rpartition("--to ")[2]).revision == 55
    with pytest.raises(BackupMissing, match="there is no backup typo"):
        store.open(50, "typo")


def test_segments_come_from_a_host_in_batches(store, tmp_path_factory):
    def run(command, stdin=None, timeout=10):
        done = subprocess.run(["sh", "-c", command], input=stdin, capture_output=True, timeout=timeout, check=False)
        return Result("cp1", command, done.returncode, done.stdout, done.stderr, 0.0)

    files = store.chain(40, 55, 70, 85)
    (store.directory / "changes/notes.age").write_text("not a segment")
    host, here = HostDirectory(SimpleNamespace(run=run), store.directory), tmp_path_factory.mktemp("here")
    sizes = {name: size for name, size in host.segments().items() if parse_segment(name)}
    files.pop().unlink()
    host.fetch_segments(sizes, here)
    assert {file.name: file.read_bytes() for file in here.iterdir()} == {file.name: file.read_bytes() for file in files}


def test_the_choice_between_clusters_of_one_name_is_asked(store):
    store.chain(40, 55)
    empty = BACKUP.replace("-2", "-3")
    record = {"id": empty, "made": at(999).isoformat(), "cluster_uid": "77777777-be3b-42c2-ae44-0e16c65e0d90"}
    record = json.loads((store.directory / f"{BACKUP}.json").read_text()) | record
    (store.directory / f"{empty}.json").write_text(json.dumps(record))
    with pytest.raises(BackupUnusable, match="several clusters") as caught:
        store.open(ask=True)
    assert [line.rpartition(": ")[2] for line in caught.value.output.splitlines()] == [f"{BACKUP} --to 55", empty]
    assert store.open(55, BACKUP, ask=True).revision == store.open(at(55), ask=True).revision == 55
