"""Timing of a power-off by heartbeats."""

import subprocess
import threading
import time
from collections.abc import Callable

import pytest

from kbootstrap.drills.power import heartbeats
from kbootstrap.drills.power.heartbeats import SCRIPT, Heartbeats, start_heartbeats
from kbootstrap.errors import CheckFailed, Unreachable
from tests.support.cost import Clock
from tests.support.fakes import FakeConnection


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(heartbeats, "SILENT_SECONDS", 0.2)
    monkeypatch.setattr(heartbeats, "DYING_SECONDS", 0.6)


def test_heartbeats_continue_until_the_host_is_down() -> None:
    with subprocess.Popen(["sh", "-c", SCRIPT], stdout=subprocess.PIPE) as host:
        assert host.stdout is not None
        assert [host.stdout.readline() for _ in range(3)] == [b"alive\n"] * 3
        host.terminate()


def test_the_first_host_to_go_down_counts() -> None:
    began = time.monotonic()
    signs = Heartbeats({"cp1": began, "w1": began})
    beating(lambda: signs.last.update(w1=time.monotonic()), seconds=0.3)
    assert signs.wait_until_stopped() == began
    assert time.monotonic() - began > 0.45


def test_a_host_that_stays_up_is_an_error() -> None:
    signs = Heartbeats({"w1": time.monotonic()})
    beating(lambda: signs.last.update(w1=time.monotonic()), seconds=1.5)
    with pytest.raises(CheckFailed, match="w1 is still up"):
        signs.wait_until_stopped()


def test_a_host_without_heartbeats_is_not_waited_for(monkeypatch) -> None:
    monkeypatch.setattr(heartbeats, "time", Clock())
    monkeypatch.setattr(heartbeats, "START_SECONDS", 3600)
    dead = FakeConnection("w2")
    dead.expect(SCRIPT, error=Unreachable("no route to host"))
    signs = start_heartbeats({"w2": dead})
    assert signs.last == {}
    assert signs.wait_until_stopped() == 0


def beating(beat: Callable[[], None], seconds: float) -> None:
    """Send heartbeats from a thread for the given time."""
    until = time.monotonic() + seconds

    def go_on() -> None:
        while time.monotonic() < until:
            beat()
            time.sleep(0.02)

    threading.Thread(target=go_on, daemon=True).start()
