"""Which results of `power.status` confirm that a host is off."""

import pytest

from kbootstrap.errors import CommandFailed
from kbootstrap.hosts.power import means_off, run_power_command


def is_off(script: str, seconds: float = 30) -> bool:
    return means_off(run_power_command(("sh", "-c", script), seconds))


@pytest.mark.parametrize("output", ["Chassis Power is off", "shut off; echo", "status: stopped", "Status: OFF; exit 2"])
def test_off(output: str) -> None:
    assert is_off(f"echo {output}")


@pytest.mark.parametrize(
    "output", ["", "on", "powering off", "is not off", "w1: on; echo w10: off", r"; printf '\377'"]
)
def test_not_off(output: str) -> None:
    assert not is_off(f"echo {output}")


@pytest.mark.parametrize("end", ["exit 1", "exit 2", "exec sleep 9"])
def test_a_failure_confirms_nothing(end: str) -> None:
    with pytest.raises(CommandFailed):
        is_off(f"echo off; {end}", 0.3)
