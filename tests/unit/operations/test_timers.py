"""Scheduled commands: their unit files, installation and removal."""

from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.operations.timers import (
    LocalSystemd,
    RemoteSystemd,
    TimerJob,
    inherited_environment,
    install_timer,
    next_time,
    remove_timer,
    render_units,
    units_dir,
)
from tests.support.fakes import FakeConnection
from tests.support.systemd import complaints, recorded_calls

JOB = TimerJob(
    unit="kbootstrap-drill-demo",
    title="Failover drills of demo, 100% real",
    calendar="Sun *-*-* 04:00:00",
    command=("/bin/echo", "a b", 'quote"d', "$HOME", "100%"),
    environment={"HOME": "/home/ada $HOME", "XDG_STATE_HOME": "/var/lib/x"},
    service=("KillMode=mixed",),
    on_failure=("page-somebody.service",),
)


def test_a_job_is_installed_and_removed(systemd: LocalSystemd) -> None:
    assert next_time(JOB.unit, systemd) == ""
    install_timer(JOB, systemd)
    assert recorded_calls(systemd)[:3] == [
        "systemctl daemon-reload",
        "systemctl enable kbootstrap-drill-demo.timer",
        "systemctl restart kbootstrap-drill-demo.timer",
    ]
    install_timer(replace(JOB, calendar="Mon 05:00"), systemd)
    assert "OnCalendar=Mon 05:00" in (systemd.directory / "kbootstrap-drill-demo.timer").read_text()
    remove_timer(JOB.unit, systemd)
    assert list(systemd.directory.iterdir()) == []
    assert recorded_calls(systemd)[-2:] == [
        "systemctl disable --now kbootstrap-drill-demo.timer",
        "systemctl daemon-reload",
    ]
    remove_timer(JOB.unit, systemd)
    assert recorded_calls(systemd)[-1] == "systemctl daemon-reload"


def test_arguments_reach_the_command_unchanged() -> None:
    service = render_units(JOB)["kbootstrap-drill-demo.service"].decode()
    assert r'ExecStart="/bin/echo" "a b" "quote\"d" "$$HOME" "100%%"' in service
    assert 'Environment="HOME=/home/ada $HOME" "XDG_STATE_HOME=/var/lib/x"' in service
    assert "Description=Failover drills of demo, 100%% real" in service


def test_a_failure_is_logged() -> None:
    made = render_units(JOB)
    assert (
        "OnFailure=kbootstrap-drill-demo-failed.service page-somebody.service\n" in made[f"{JOB.unit}.service"].decode()
    )
    failed = made[JOB.failed_unit].decode()
    assert "--priority=err" in failed
    assert "journalctl -u kbootstrap-drill-demo says why" in failed


@pytest.mark.parametrize("catch_up", [True, False])
def test_catch_up_of_missed_runs(catch_up: bool) -> None:
    timer = render_units(replace(JOB, catch_up=catch_up))[f"{JOB.unit}.timer"].decode()
    assert f"Persistent={str(catch_up).lower()}\n" in timer


def test_systemd_understands_the_units(systemd: LocalSystemd) -> None:
    install_timer(replace(JOB, on_failure=()), systemd)
    assert complaints(systemd) == []
    broken = systemd.directory / "kbootstrap-drill-demo.service"
    broken.write_text(broken.read_text().replace("ExecStart=", "ExecBegin="))
    assert complaints(systemd) != []


def test_an_invalid_schedule_is_rejected(systemd: LocalSystemd) -> None:
    with pytest.raises(InvalidInput, match="not a systemd calendar expression"):
        install_timer(replace(JOB, calendar="whenever"), systemd)
    assert not systemd.directory.exists()


def test_non_root_user_uses_the_user_instance(systemd: LocalSystemd) -> None:
    install_timer(JOB, replace(systemd, scope=("--user",)))
    assert recorded_calls(systemd)[0] == "systemctl --user daemon-reload"


def test_a_machine_without_systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(CommandFailed) as caught:
        LocalSystemd(tmp_path).run("systemctl", "daemon-reload")
    assert caught.value.hint == "a timer needs Linux with systemd"


def test_system_or_user_instance(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", "/home/ada/config")
    assert units_dir(root=True) == Path("/etc/systemd/system")
    assert units_dir(root=False) == Path("/home/ada/config/systemd/user")


def test_only_path_variables_are_inherited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", "/home/ada")
    monkeypatch.setenv("KUBECONFIG_SECRET", "x")
    assert inherited_environment()["HOME"] == "/home/ada"
    assert "KUBECONFIG_SECRET" not in inherited_environment()


def test_a_host_gets_the_same_units() -> None:
    host = FakeConnection("ops1")
    host.expect("systemd-analyze calendar 'Sun *-*-* 04:00:00'")
    for word in ("daemon-reload", "enable kbootstrap-drill-demo.timer", "restart kbootstrap-drill-demo.timer"):
        host.expect(f"systemctl {word}")
    host.expect("test -e /etc/systemd/system/kbootstrap-drill-demo.timer")
    host.expect("systemctl list-timers --no-pager --no-legend kbootstrap-drill-demo.timer", "Sun 04:00\n")
    assert install_timer(JOB, RemoteSystemd(host)) == "Sun 04:00"
    written = {path.rpartition("/")[2]: file for path, file in host.written.items()}
    assert {name: file.content for name, file in written.items()} == render_units(JOB)
    assert {file.mode for file in written.values()} == {0o644}
