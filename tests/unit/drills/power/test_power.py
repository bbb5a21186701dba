"""Power is restored even if the drill dies. Uses real processes, and files in place of hosts."""

import os
import signal
import subprocess
import sys
import time
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from kbootstrap.drills.power.power import SCOPE, WATCHDOG, Power, power_of, watchdog_command
from kbootstrap.errors import CommandFailed
from kbootstrap.hosts.power import KBOOTSTRAP, expand_command
from kbootstrap.model.cluster import Host
from tests.support.drills.stage import VIP

LONG = 60.0
HOST = Host("cp1", IPv4Address("198.18.0.11"), frozenset())

POWER_OFF_SCRIPT = """\
import sys, time
from pathlib import Path
from kbootstrap.drills.power.power import Power
with Power({{}}, {{"w1": ("touch", {on!r})}}).with_watchdog(("w1",), 60, Path({log!r})):
    print("cut", flush=True)
    time.sleep(60)
"""


def switch(directory: Path) -> Power:
    return Power(off={"w1": ("touch", str(directory / "off"))}, on={"w1": ("touch", str(directory / "on"))})


def wait_for(file: Path) -> bool:
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        if file.exists():
            return True
        time.sleep(0.05)
    return False


def test_power_off_and_on(tmp_path: Path) -> None:
    switch(tmp_path).turn_off(("w1",))
    switch(tmp_path).turn_on(("w1",))
    assert sorted(file.name for file in tmp_path.iterdir()) == ["off", "on"]


@pytest.mark.parametrize("words", [("false",), ("/no/such/program",)])
def test_a_failing_power_command_is_an_error(words: tuple[str, ...]) -> None:
    with pytest.raises(CommandFailed, match="power command failed"):
        Power({"w1": words}, {}).turn_off(("w1",))


def test_a_successful_drill_disarms_the_watchdog(tmp_path: Path) -> None:
    with switch(tmp_path).with_watchdog(("w1",), LONG, tmp_path / "log"):
        pass
    assert not (tmp_path / "on").exists()


def test_power_is_restored_when_the_drill_fails(tmp_path: Path) -> None:
    with pytest.raises(ZeroDivisionError), switch(tmp_path).with_watchdog(("w1",), LONG, tmp_path / "log"):
        raise ZeroDivisionError
    assert (tmp_path / "on").exists()


def test_power_is_restored_after_the_timeout(tmp_path: Path) -> None:
    with switch(tmp_path).with_watchdog(("w1",), 0.2, tmp_path / "log"):
        assert wait_for(tmp_path / "on")


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM])
def test_power_is_restored_when_the_drill_is_killed(tmp_path: Path, how: signal.Signals) -> None:
    text = POWER_OFF_SCRIPT.format(on=str(tmp_path / "on"), log=str(tmp_path / "log"))
    with subprocess.Popen([sys.executable, "-c", text], stdout=subprocess.PIPE, start_new_session=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"cut\n"
        os.killpg(process.pid, how)  # the watchdog has a session of its own
    assert wait_for(tmp_path / "on")


def test_commands_are_split_without_a_shell() -> None:
    argv = expand_command("fence --plug '{host};reboot' --to {address}", HOST)
    assert argv == ("fence", "--plug", "cp1;reboot", "--to", "198.18.0.11")
    assert expand_command("kbootstrap lab power-off {host}", HOST) == (*KBOOTSTRAP, "lab", "power-off", "cp1")


def test_no_power_control_without_commands() -> None:
    assert power_of(VIP) is None


def test_the_watchdog_leaves_the_systemd_service(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("kbootstrap.drills.power.power.SYSTEMD", tmp_path)
    monkeypatch.delenv("INVOCATION_ID", raising=False)
    assert watchdog_command() == WATCHDOG
    monkeypatch.setenv("INVOCATION_ID", "0123")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert watchdog_command() == (*SCOPE, *WATCHDOG)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert watchdog_command() == (*SCOPE, "--user", *WATCHDOG)
    monkeypatch.setattr("kbootstrap.drills.power.power.SYSTEMD", tmp_path / "not")
    assert watchdog_command() == WATCHDOG
