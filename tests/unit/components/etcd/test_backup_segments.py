"""The real pruning program on random histories: what `backup list` offers, `restore` finds, and pruning keeps."""

import json
import random
from datetime import UTC, datetime, timedelta

import pytest

from kbootstrap.agent.backup.prune import surplus_segments
from kbootstrap.agent.storage import moments
from kbootstrap.backups.archives.chains import ChainIndex
from kbootstrap.facts.installed.changes import HostChanges, parse_segment
from kbootstrap.health.status.backups import restorable_windows
from tests.support.backup_history import OTHER, OWN, History
from tests.support.backup_world import make_world

DERIVED = "02e2cad7-be3b-52c2-ae44-0e16c65e0d90"


def host_of(tmp_path, uid):
    world = make_world(tmp_path)
    (tmp_path / "identity.json").write_text(json.dumps({"id": uid}))
    return world.configure(keep={"last": 1})


def offered(world, history):
    """The windows of `backup list`, after checking that `restore` finds a fitting chain for their moments."""
    chains = HostChanges("").value(world.run("show-changes")[1].encode()).chains
    windows = restorable_windows(chains, {"local": history.copies()})
    index = ChainIndex(history.copies(), history.segments())
    for window in windows:
        times = [window.since + (window.until - window.since) * part / 10 for part in range(11)]
        for moment in (*times, window.first_revision, window.last_revision):
            snapshot, segments = index.chain_to(moment)
            assert snapshot.complete and not snapshot.problem
            revision = snapshot.revision
            for segment in segments:
                assert segment.after <= revision and segment.cluster_id == snapshot.cluster_id
                assert segment.name.endswith(f"_{OWN[:8]}_{snapshot.basis}.gz.age")
                revision = max(revision, segment.last)
    return windows


@pytest.mark.parametrize("seed", range(12))
def test_pruning_breaks_no_offered_moment(tmp_path, seed):
    world = host_of(tmp_path, OWN)
    history = History(world.directory)
    history.live(random.Random(seed))
    before, count = offered(world, history), len(history.copies())
    for hours in (70, 48, 20):  # as if time passed
        world.configure(changes_hours=hours)
        assert world.run("prune", "local")[0] == 0
        after, limit = offered(world, history), datetime.now(UTC) - timedelta(hours=hours)
        for window in (one for one in before if one.until >= limit):
            assert any(one.since <= max(window.since, limit) and window.until <= one.until for one in after)
        assert min(one.until for one in history.segments()) > limit - timedelta(hours=30)
    assert after and len(history.copies()) < count / 4


def test_a_damaged_identity_prunes_no_backup_of_a_predecessor(tmp_path):
    world = host_of(tmp_path, "?")
    history = History(world.directory, uid="")
    names = [history.snapshot(step) for step in (1, 2, 3)]
    assert world.run("prune", "local")[0] == 1
    assert world.backups() == names


def test_changes_that_expire_before_their_upload_are_a_gap(tmp_path):
    world = host_of(tmp_path, OWN)
    history = History(world.directory)
    queued = world.directory / "changes/.queues/offsite" / parse_segment(history.segment(1, 2)).path
    queued.parent.mkdir(parents=True)
    queued.touch()
    (world.directory / "changes/.state").mkdir()
    history.snapshot(3)
    assert world.run("prune", "local")[0] == 0
    assert "before they reached the target offsite" in world.run("show-changes")[1]


def test_a_new_key_needs_its_snapshot_and_a_takeover_none(tmp_path):
    world = host_of(tmp_path, OWN)
    history = History(world.directory)
    history.segment(290, 291)
    history.snapshot(290.5)
    history.basis = "b"
    history.segment(291, 292)
    rotated = history.snapshot(291.5)
    history.segment(291.8, 295, "cp2")
    for step in (292, 293, 294):
        history.snapshot(step)
    planned, files = world.run("prune", "local", "plan")[1], history.files()
    assert world.run("prune", "local")[1] == planned and files != history.files()
    assert rotated in world.backups()
    assert [(one.first_revision, one.last_revision) for one in offered(world, history)] == [(2915, 2950), (2905, 2910)]
    assert ChainIndex(history.copies(), history.segments()).chain_to(2912) is None
    assert ChainIndex(history.copies(), history.segments(), lenient=True).chain_to(2912).snapshot.revision == 2905


@pytest.mark.parametrize(("uid", "former", "is_pruned"), [(OWN, OTHER, False), (OWN, "", False), (DERIVED, "", True)])
def test_a_cluster_prunes_only_its_own_backups(tmp_path, uid, former, is_pruned):
    world = host_of(tmp_path, uid)
    old, new = History(world.directory, former), History(world.directory, uid)
    files = {old.segment(1, 2), f"{old.snapshot(1.5)}.tar.age"}
    new.snapshot(10)
    assert world.run("prune", "local")[0] == 0
    assert files & old.files().keys() == (set() if is_pruned else files)


def test_the_last_changes_outlast_a_long_outage(tmp_path):
    world = host_of(tmp_path, OWN)
    history = History(world.directory)
    history.segment(1, 2)
    history.snapshot(1.5)
    history.snapshot(299)
    assert world.run("prune", "local")[:2] == (0, "")


def test_a_history_that_was_rolled_back_does_not_mix_with_the_former(tmp_path):
    history = History(tmp_path)
    history.segment(1, 5)
    history.snapshot(3)
    history.offset = -40
    name = history.segment(6, 10, "cp2")
    links = moments.History([copy.snapshot() for copy in history.copies()], history.files()).links
    assert [(link.parent, link.snapshots) for link in links if str(link.segment) == name] == [(None, [])]


@pytest.mark.parametrize(("limit", "lacking", "deleted"), [(100, 0, 0), (99, 0, 2), (100, 30, 4), (100, 101, 0)])
def test_changes_yield_their_space_if_that_helps(limit, lacking, deleted):
    assert surplus_segments(dict.fromkeys("9876543210", 10), limit, lacking) == [*"0123"[:deleted]]
