"""How `status` reports backups."""

import io
from dataclasses import replace
from datetime import timedelta
from pathlib import PurePosixPath

from rich.console import Console

from kbootstrap.agent.storage.names import LOCAL
from kbootstrap.cli.commands.backup import show
from kbootstrap.cli.commands.status import show_status
from kbootstrap.errors import Problem
from kbootstrap.facts.installed.backups import BackupCheck, BackupCopy, BackupListing, LastRun
from kbootstrap.facts.installed.changes import HostChanges
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.status.backups import Overview, summarize
from kbootstrap.model.sections.settings import Settings
from tests.support.status.basic import CLUSTER, NOW, status

CREATED = NOW - timedelta(hours=3)
GOOD = BackupCopy("demo-20261121T010000Z-cp1", "cp1", CREATED, 40, 7, 4096, 100, complete=True)
FAILED = LastRun("2026-11-21T03:00:00Z", ok=False, id="", error="offsite: the credentials are refused")


def overview(*copies: BackupCopy, last: LastRun | None = None, pause: timedelta | None = None) -> Overview:
    return summarize({"cp1": BackupListing({LOCAL: copies}, last, max_interval=pause)}, None, [], NOW)


def shown(backups: Overview | None) -> str:
    console = Console(file=io.StringIO(), width=200)
    show_status(replace(status(), backups=backups), console)
    assert isinstance(console.file, io.StringIO)
    return console.file.getvalue()


def problems(backups: Overview | None, schedule: str | None = None) -> list[Problem]:
    section = {"recipients": ["age1" + "q" * 58], "schedule": schedule}
    settings = CLUSTER.settings.model_copy(update={"backup": Settings.model_validate({"backup": section}).backup})
    return diagnose(replace(status(), backups=backups), settings)


def test_disabled_backups_are_not_reported_missing() -> None:
    assert "disabled: the inventory has no backup recipients" in shown(None)
    assert problems(None) == []


def test_last_valid_backup() -> None:
    assert "last good 3 h ago: demo-20261121T010000Z-cp1 on cp1 (unproven, unverified)" in shown(overview(GOOD))
    proven = replace(GOOD, rehearsed=BackupCheck(True, "2026-11-21T02:00:00Z"))
    assert "(proven, unverified)" in shown(overview(proven))
    assert problems(overview(GOOD)) == []


def test_failed_run_reports_its_error() -> None:
    (problem,) = problems(overview(GOOD, last=FAILED))
    assert problem.where == "cp1"
    assert "offsite: the credentials are refused" in problem.message
    assert "the last backup failed" in shown(overview(GOOD, last=FAILED))


def test_a_damaged_copy() -> None:
    damaged = replace(GOOD, verified=BackupCheck(False, "2026-11-21T03:30:00Z", "its digest is another"))
    (problem,) = problems(overview(damaged))
    assert "its digest is another" in problem.message
    assert "no valid backup is known" in shown(overview(damaged))


def test_scheduled_but_never_taken() -> None:
    assert [problem.message for problem in problems(overview(), "hourly")] == ["the hosts know of none"]
    assert problems(overview()) == []


def test_overdue_backup() -> None:
    in_time, late = (overview(GOOD, pause=timedelta(hours=hours)) for hours in (2.5, 1.5))
    assert problems(in_time, "hourly") == []
    assert "overdue" not in shown(in_time)
    (problem,) = problems(late, "hourly")
    assert problem.message == "overdue: the last valid one is 3:00:00 old, and one is due every 1:30:00"
    assert "(unproven, unverified), overdue" in shown(late)


def continuous(*lines: str, copy: BackupCopy = GOOD) -> Overview:
    """A host that has recorded changes for four hours, at the time 9000 of its own clock."""
    since, until = (int(time.timestamp() * 1000) for time in (CREATED - timedelta(hours=1), NOW))
    chain = f"chain local {since}-{until}-10-99-{'0' * 16}-abc-cp1.gz.age"
    output = "\n".join(("now 9000", "started 100", "saved local 8995 ", "saved offsite 8990 ", chain, *lines))
    changes = {"cp1": HostChanges(PurePosixPath()).value(output.encode())}
    return summarize({"cp1": BackupListing({LOCAL: (replace(copy, cluster_id="abc"),)})}, None, [], NOW, changes)


def test_the_window_begins_at_the_first_usable_snapshot() -> None:
    (window,) = continuous().windows
    assert (window.since, window.until) == (CREATED + timedelta(seconds=1), NOW)
    assert (window.first_revision, window.last_revision, window.locations) == (40, 99, ("cp1",))
    assert "any moment from" in shown(continuous())
    assert problems(continuous()) == []
    for unusable in ({"complete": False}, {"revision": 9}, {"created": CREATED - timedelta(hours=2)}):
        assert continuous(copy=replace(GOOD, **unusable)).windows == ()


def test_lagging_changes_are_a_problem_except_just_after_a_start() -> None:
    away = "saved offsite 8900 the credentials are refused"
    (problem,) = problems(continuous(away))
    assert problem.message == "etcd's changes were last saved to offsite 0:01:40 ago: the credentials are refused"
    assert "✗ changes saved to offsite" in shown(continuous(away))
    assert problems(continuous(away, "started 8990")) == []
    (problem,) = problems(continuous(away, "saved local 8900 "))
    assert "last recorded 0:01:40 ago" in problem.message


def test_a_target_that_lags_without_an_error_is_blamed_instead_of_the_running_recorder() -> None:
    (problem,) = problems(continuous("saved offsite 8900 "))
    assert problem.message.endswith("saved to offsite 0:01:40 ago: the target hangs, or the upload is too slow")


def test_a_gap_is_shown_and_is_a_problem_if_no_snapshot_closes_it() -> None:
    gap = "gap 8000 etcd was compacted"
    assert "(etcd was compacted), closed by a snapshot" in shown(continuous(gap))
    assert problems(continuous(gap, "waiting 8900")) == []
    (problem,) = problems(continuous(gap, "waiting 8000"))
    assert "lacked a snapshot for 0:16:40" in problem.message


def test_the_revisions_that_a_restore_skips_are_not_counted_as_writes() -> None:
    for ahead, expected in ((7, ", 7 revisions ago."), (1_000_000_007, ", from before a restore.")):
        console = Console(file=io.StringIO(), width=300)
        show(replace(overview(GOOD), revision=GOOD.revision + ahead), console)
        assert expected in console.file.getvalue()
