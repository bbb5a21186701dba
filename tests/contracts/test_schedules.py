"""Which runs of a timer systemd skips when daylight saving time begins."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from kbootstrap.facts.system.schedules import SkippedRun
from kbootstrap.model.values.calendar import to_calendar_event

pytestmark = pytest.mark.skipif(
    not (shutil.which("systemd-analyze") and Path("/usr/share/zoneinfo/Europe").exists()), reason="no systemd or tzdata"
)


@pytest.mark.parametrize(
    ("schedule", "zone", "skips"),
    [
        ("0 2 * * *", "Europe/Berlin", True),
        ("30 2 * * 0", "America/New_York", True),
        ("02:00 Europe/Berlin", "UTC", True),
        ("daily", "America/Santiago", True),
        ("0 2 * * *", "UTC", False),
        ("*-*-* 02:00 UTC", "Europe/Berlin", False),
        ("0 5 * * *", "Europe/Berlin", False),
        ("0 2 * * 1-5", "Europe/Berlin", False),
        ("hourly", "Europe/Berlin", False),
        ("monthly", "Europe/Berlin", False),
        ("2020-01-01 12:00", "Europe/Berlin", False),
    ],
)
def test_a_skipped_run_is_found(schedule, zone, skips):
    fact = SkippedRun(to_calendar_event(schedule))
    output = subprocess.check_output(["sh", "-c", fact.command], env={**os.environ, "TZ": zone})
    assert bool(fact.value(output)) == skips
