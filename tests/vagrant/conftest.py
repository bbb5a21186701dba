"""Vagrant with a libvirt of its own, and what each command took."""

import os
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.vagrant import box, project, sandbox
from tests.support.vagrant.project import Note, Project
from tests.support.vagrant.sandbox import Sandbox

NOTES = pytest.StashKey[list[str]]()
_FORWARDING = Path("/proc/sys/net/ipv4/ip_forward")


def pytest_configure(config: pytest.Config) -> None:
    config.stash[NOTES] = []


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """How long everything took."""
    for note in config.stash[NOTES]:
        terminalreporter.write_line(note)


@pytest.fixture(scope="session")
def note(request: pytest.FixtureRequest) -> Note:
    return request.config.stash[NOTES].append


@pytest.fixture(scope="session")
def work() -> Iterator[Path]:
    """A directory for disks, which are too large to be kept as pytest keeps its own."""
    with TemporaryDirectory(prefix="kbootstrap-vagrant-") as directory:
        yield Path(directory)


@pytest.fixture(scope="session")
def libvirt(work: Path) -> Iterator[Sandbox]:
    """A libvirtd of these tests' own. Nothing of it stays behind."""
    if os.geteuid() != 0:
        pytest.skip("libvirt in namespaces of its own needs root")
    forwarding = _FORWARDING.read_text()
    with sandbox.sandbox(_directory(work, "libvirt")) as made:
        network = made.network
        yield made
    assert network not in sandbox.networks()
    assert _FORWARDING.read_text() == forwarding


@pytest.fixture(scope="session")
def vagrant(libvirt: Sandbox, work: Path, note: Note) -> Project:
    """A project without machines."""
    made = box.ensure(Path.home() / box.CACHE)
    return project.make(_directory(work, "project"), libvirt, made, note)


def _directory(work: Path, name: str) -> Path:
    made = work / name
    made.mkdir()
    return made
