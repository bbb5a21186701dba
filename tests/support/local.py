"""Hooks and fixtures of the unit and contract tests, which run on this machine alone."""

import gc
import os
import socket
import sys
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from kbootstrap.operations.timers import LocalSystemd
from tests.support import any_machine
from tests.support.cost import Clock
from tests.support.systemd import systemd_in

# How long an example takes says how busy the machine is, not whether the code is right.
settings.register_profile("any-machine", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("any-machine")

gc.set_threshold(100_000)  # with the default, garbage collection takes a sixth of the time

for variable in ("KBOOTSTRAP_MIRROR", "KBOOTSTRAP_REGISTRY_MIRROR", "KBOOTSTRAP_DIGESTS"):
    os.environ.pop(variable, None)  # they are meant for the downloads of `make test`
socket.getaddrinfo = any_machine.local_getaddrinfo
sys.addaudithook(any_machine.refuse_other_hosts)
if sys.platform != "linux":
    sys.addaudithook(any_machine.skip_linux_only)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark every test that starts an SSH server as slow, before `-m` selects."""
    for item in items:
        if "make_server" in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.slow)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    """Virtual time for `kbootstrap.waiting`, so that the number of polls does not depend on the CPU."""
    virtual = Clock()
    monkeypatch.setattr("tenacity.time", virtual)
    monkeypatch.setattr("tenacity.nap.time", virtual)
    return virtual


@pytest.fixture
def systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> LocalSystemd:
    """This machine's systemd, with a fake systemctl that only records its calls."""
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    return systemd_in(tmp_path)
