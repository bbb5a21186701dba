"""Merging the backups of hosts and targets, and finding the recovery point."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

from kbootstrap.facts.installed.backups import BackupCheck, BackupCopy, BackupListing, LastRun
from kbootstrap.health.status.backups import summarize

NOW = datetime(2026, 11, 21, 12, 0, tzinfo=UTC)
GOOD = BackupCopy("demo-20261121T060000Z-cp1", "cp1", NOW - timedelta(hours=6), 40, 7, 4096, 100, complete=True)
NEWER = replace(GOOD, id="demo-20261121T110000Z-cp2", host="cp2", created=NOW - timedelta(hours=1), revision=50)
REHEARSED = BackupCheck(True, "2026-11-21T07:00:00Z")


def seen(**places: BackupCopy) -> BackupListing:
    return BackupListing({place: (copy,) for place, copy in places.items()})


def test_newest_valid_backup_is_the_recovery_point() -> None:
    found = summarize({"cp1": seen(local=GOOD), "cp2": seen(local=NEWER)}, None, [], NOW)
    assert [kept.id for kept in found.backups] == [NEWER.id, GOOD.id]
    assert found.recovery_point is not None
    assert found.recovery_point.id == NEWER.id


def test_damaged_backup_is_not_a_recovery_point() -> None:
    damaged = replace(NEWER, verified=BackupCheck(False, "2026-11-21T11:30:00Z", "flipped"))
    found = summarize({"cp1": seen(local=GOOD), "cp2": seen(local=damaged)}, None, [], NOW)
    assert found.recovery_point is not None
    assert found.recovery_point.id == GOOD.id
    assert found.backups[0].damaged == {"cp2": "flipped"}


def test_one_good_copy_is_enough() -> None:
    cut = replace(GOOD, bytes=3, complete=False)
    found = summarize({"cp1": seen(local=cut, offsite=replace(GOOD, rehearsed=REHEARSED))}, "cp1", [], NOW)
    (kept,) = found.backups
    assert kept.valid == ("offsite",)
    assert kept.damaged == {"cp1": "its file has the wrong size"}
    assert kept.proven
    assert not replace(kept, rehearsed=replace(kept.rehearsed, volumes_proven=False)).proven
    assert kept.bytes == 100


def test_only_the_refreshed_target_listing_counts() -> None:
    views = {"cp1": seen(offsite=GOOD), "cp2": seen(offsite=NEWER)}
    assert [kept.id for kept in summarize(views, "cp2", [], NOW).backups] == [NEWER.id]
    assert len(summarize(views, None, [], NOW).backups) == 2


def test_no_backups() -> None:
    failed = LastRun("2026-11-21T06:00:00Z", ok=False, id="", error="no room")
    found = summarize({"cp1": BackupListing(last_run=failed)}, None, [None], NOW)
    assert (found.backups, found.recovery_point, found.revision) == ((), None, None)
    assert found.runs == {"cp1": failed}
