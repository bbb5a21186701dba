"""The systemd job for scheduled rehearsals."""

from dataclasses import replace
from pathlib import Path

from kbootstrap.operations.backup.rehearsal_schedule import RehearsalSchedule, schedule_rehearsals
from kbootstrap.operations.timers import LocalSystemd
from tests.support.systemd import recorded_calls


def timetable(calendar: str = "Sun 04:00") -> RehearsalSchedule:
    return RehearsalSchedule(
        "demo", calendar, Path("/srv/my 100% cluster/inventory.yml"), Path("/root/key.txt"), "offsite"
    )


def test_timer_is_installed_and_removed(systemd: LocalSystemd) -> None:
    schedule_rehearsals(timetable(), systemd)
    service = (systemd.directory / "kbootstrap-rehearse-demo.service").read_text()
    assert '"backup" "rehearse" "latest" "--json" "--inventory" "/srv/my 100%% cluster/inventory.yml"' in service
    assert '"--identity" "/root/key.txt" "--from" "offsite"' in service
    timer = (systemd.directory / "kbootstrap-rehearse-demo.timer").read_text()
    assert "OnCalendar=Sun 04:00" in timer
    assert "Persistent=true" in timer
    output = schedule_rehearsals(timetable("off"), systemd)
    assert output == "demo: no rehearsals on this machine"
    assert list(systemd.directory.iterdir()) == []
    assert "systemctl disable --now kbootstrap-rehearse-demo.timer" in recorded_calls(systemd)


def test_job_includes_all_options(systemd: LocalSystemd) -> None:
    schedule_rehearsals(replace(timetable(), keys=Path("/root/keys.tar.age"), on="w1"), systemd)
    service = (systemd.directory / "kbootstrap-rehearse-demo.service").read_text()
    assert '"--from" "offsite" "--keys" "/root/keys.tar.age" "--host" "w1"' in service
