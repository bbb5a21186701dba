"""Which CronJobs start at once."""

from datetime import UTC, datetime

import pytest

from kbootstrap.backups.objects.cronjobs import due_cronjobs

WEDNESDAY_NOON = datetime(2026, 12, 30, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("schedule", "last", "more", "is_due"),
    [
        ("0 2 * * *", "29T02:00", {}, True),
        ("0 2 * * *", "30T02:00", {}, False),
        ("0 2 * * *", "", {}, True),
        ("0 2 * * *", "29T02:00", {"suspend": True}, False),
        ("0 2 * * *", "29T02:00", {"startingDeadlineSeconds": 3600}, False),
        ("0 2 * * *", "29T02:00", {"startingDeadlineSeconds": 2**63 - 1}, True),
        ("0 2 * * *", "30T01:00", {}, False),  # the controller is in UTC+1
        ("0 14 * * *", "29T20:00", {"timeZone": "Asia/Tokyo"}, True),
        ("0 14 * * *", "29T20:00", {"timeZone": "Etc/UTC"}, False),
        ("CRON_TZ=Etc/UTC 0 14 * * ?", "29T14:00", {}, False),
        ("0 0 28 * WED", "28T00:00", {}, True),
        ("0 0 * * mon", "28T00:00", {}, False),
        ("0 0 31 2 *", "", {}, False),
        ("@monthly", "01T00:00", {}, False),
        ("@every 1h30m", "30T10:40", {}, False),
        ("@every 1h30m", "30T10:20", {}, True),
        ("@monthly", "01T00:00", {"timeZone": "Mars/Gale"}, True),
    ],
)
def test_a_cronjob_is_due_after_a_missed_run(schedule: str, last: str, more: dict[str, object], is_due: bool) -> None:
    cronjob = {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": "report", "creationTimestamp": "2026-01-01T09:13:27Z"},
        "spec": {"schedule": schedule, **more},
        "status": {"lastScheduleTime": f"2026-12-{last}:00Z"} if last else {},
    }
    assert bool(due_cronjobs([cronjob], WEDNESDAY_NOON)) == is_due
