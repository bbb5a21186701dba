"""Reboots: requested, waited for, and complete once the boot ID changes."""

import re
from dataclasses import dataclass, replace

import pytest

from kbootstrap.engine import runner
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.runner import Runner, wait_for_reboot
from kbootstrap.errors import CheckFailed, CommandFailed, KbootstrapError, Unreachable
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.boot import BootState, RebootDue
from kbootstrap.shell import Script, sh
from kbootstrap.steps import reboot as steps
from kbootstrap.steps.reboot import NO_REBOOT, Reboot, RebootIfNeeded
from kbootstrap.steps.step import Change, ServingStep
from tests.support.fakes import FakeConnection
from tests.support.local_host import LocalConnection, shell

BEFORE, AFTER = "7d1f5b3c-old", "c02a91ee-new"
LOST = Unreachable("the connection was lost", host="cp1")
READ_BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
REFUSED = Unreachable("connection refused", host="cp1")
EVERYTHING = re.compile(".*", re.DOTALL)


@pytest.fixture(autouse=True)
def fast_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.001)


@dataclass(slots=True)
class Host(FakeConnection):
    """A host that refuses a given number of connection attempts."""

    refusals: int = 0

    def reconnect(self, *, timeout: float) -> None:
        assert timeout > 0
        FakeConnection.reconnect(self, timeout=timeout)
        if self.reconnections <= self.refusals:
            raise REFUSED


def expect_boot_ids(host: FakeConnection, *responses: str | KbootstrapError) -> None:
    for response in responses:
        if isinstance(response, str):
            host.expect(READ_BOOT_ID, response)
        else:
            host.expect(READ_BOOT_ID, error=response)


@pytest.mark.parametrize(
    ("responses", "refusals", "reconnections"),
    [
        ([AFTER], 0, 0),
        ([BEFORE, BEFORE, LOST, AFTER], 0, 1),
        ([BEFORE, LOST, LOST, LOST, AFTER], 2, 3),
        ([BEFORE, LOST, BEFORE, BEFORE, LOST, AFTER], 0, 2),  # a network outage, then the reboot
        ([BEFORE, CommandFailed("did not end within 10 s"), AFTER], 0, 1),
        ([BEFORE, LOST, LOST, AFTER], 0, 1),  # connected while systemd was starting, then disconnected
    ],
)
def test_a_host_comes_back(responses: list[str | KbootstrapError], refusals: int, reconnections: int) -> None:
    host = Host(refusals=refusals)
    expect_boot_ids(host, *responses)
    wait_for_reboot(host, BEFORE, timeout=30)
    assert host.reconnections == reconnections


def test_a_host_that_never_comes_back() -> None:
    host = Host(refusals=10**9)
    expect_boot_ids(host, BEFORE, LOST)
    with pytest.raises(CheckFailed) as caught:
        wait_for_reboot(host, BEFORE, timeout=0.05)
    assert (caught.value.host, caught.value.message) == ("cp1", "did not come back from the reboot within 0 s")
    assert "connection refused" in (caught.value.output or "")
    assert "console" in (caught.value.hint or "")


def test_a_host_that_does_not_boot() -> None:
    host = Host()
    expect_boot_ids(host, BEFORE)
    with pytest.raises(CheckFailed) as caught:
        wait_for_reboot(host, BEFORE, timeout=0.05)
    assert "has not rebooted" in (caught.value.output or "")


REBOOT = Change("reboot the host", sh(t"systemctl reboot"), "reboot", disrupts=True, reboots=True)


def run(host: FakeConnection, task: Task, timeouts: float = 1.0) -> None:
    Runner(
        plan=Plan(Playbook(name="some", phases=(Phase(phase="one", rolling=True),)), (task,)),
        connections={"cp1": host},
        deliver=lambda _connection, _digests: "",
        checks=lambda _task: [],
        emit=lambda _event: None,
        scale=timeouts,
    ).run()


def test_the_runner_waits_for_a_reboot() -> None:
    host = Host()
    expect_boot_ids(host, BEFORE, BEFORE, LOST, AFTER)
    host.expect(EVERYTHING)
    run(host, Task("one", "cp1", (REBOOT,), serving=True))
    assert host.reconnections == 1
    assert [command == READ_BOOT_ID for command in host.commands] == [True, False, True, True, True]


def test_a_failed_reboot_request_is_not_waited_for() -> None:
    host = Host()
    expect_boot_ids(host, BEFORE)
    host.expect(EVERYTHING, exit_code=1, stderr="Failed to connect to bus")
    with pytest.raises(CommandFailed, match="could not reboot the host"):
        run(host, Task("one", "cp1", (REBOOT,), serving=True))
    assert host.commands.count(READ_BOOT_ID) == 1


def test_a_host_without_a_boot_id_is_not_rebooted() -> None:
    host = Host()
    host.expect(READ_BOOT_ID, exit_code=1)
    with pytest.raises(CommandFailed, match="boot ID"):
        run(host, Task("one", "cp1", (REBOOT,), serving=True))
    assert host.commands == [READ_BOOT_ID]


@pytest.mark.parametrize(
    ("state", "why"),
    [
        (BootState(""), None),
        (BootState("20261121-1"), "requested by run 20261121-1"),
        (BootState("", ("new kernel",)), "new kernel"),
        (BootState("20261121-1", ("new kernel",)), "requested by run 20261121-1"),
    ],
)
def test_when_a_reboot_is_due(state: BootState, why: str | None) -> None:
    seen = Facts({RebootDue(): state})
    change = Reboot().diff(seen, frozenset())
    assert (change.diff if change else None) == why
    assert isinstance(Reboot(), ServingStep)
    assert Reboot().serves(seen)


def test_a_reboot_is_disruptive_and_prompt() -> None:
    change = Reboot().diff(Facts({RebootDue(): BootState("run")}), frozenset())
    assert change is not None
    assert change.disrupts
    assert change.reboots
    assert "--on-active=1 " in change.script
    assert "AccuracySec=" in change.script  # otherwise a systemd timer may be a minute late


@pytest.mark.parametrize(("reasons", "output"), [(":", NO_REBOOT), ("echo new kernel", "rebooting: new kernel\ntimer")])
def test_the_script_decides_on_a_reboot_after_updates(
    reasons: str, output: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(steps, "reboot_reasons_script", lambda: Script(reasons))
    monkeypatch.setattr(steps, "_REBOOT", Script("echo timer"))
    seen = Facts({RebootDue(): BootState("")})
    assert RebootIfNeeded(updating=False).diff(seen, frozenset()) is None
    change = RebootIfNeeded(updating=True).diff(seen, frozenset())
    assert change is not None
    assert shell(f'tell() {{ echo "$*"; }}\n{change.script}', "-eu").text == output


def test_a_reboot_that_is_not_needed_is_not_waited_for() -> None:
    host = LocalConnection("cp1")
    host.expect(READ_BOOT_ID, BEFORE)
    run(host, Task("one", "cp1", (replace(REBOOT, script=sh(t"tell {NO_REBOOT}")),), serving=True), timeouts=0.001)
    assert host.commands == [READ_BOOT_ID]
