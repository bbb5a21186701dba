"""Package installation with this machine's real apt and dpkg, in an isolated root."""

import os
import threading
import time
from pathlib import Path

import pytest

from kbootstrap.distros.debian import install_script
from kbootstrap.shell import sh
from tests.support.dpkg_world import PRELUDE, PackageWorld

pytestmark = pytest.mark.slow


@pytest.fixture
def world(tmp_path: Path) -> PackageWorld:
    return PackageWorld(tmp_path)


def installation(*names: str, files: tuple[Path, ...] = ()) -> str:
    return PRELUDE + install_script(names, sh(t"{files}"))


@pytest.mark.parametrize("lock", ["var/lib/dpkg/lock-frontend", "var/lib/dpkg/lock", "var/cache/apt/archives/lock"])
def test_another_package_run_is_waited_for(world: PackageWorld, lock: str) -> None:
    file = world.package("some")
    held = threading.Event()

    def other_run() -> None:
        with world.locked(lock):
            held.set()
            time.sleep(1.5)

    other = threading.Thread(target=other_run)
    other.start()
    held.wait()
    result = world.run(installation("some", files=(file,)))
    other.join()
    assert (result.returncode, world.installed()) == (0, {"some": "installed"}), result.stderr
    [message] = (line for line in result.stdout.splitlines() if line.startswith("message: "))
    assert "another package manager is running" in message
    assert f"(pid {os.getpid()}, running for " in message
    assert "10 min at most" in message


def test_package_lists_that_another_run_updates_are_waited_for(world: PackageWorld) -> None:
    """Without a repository, apt finds no package; the point is that it did not give up at the lock."""
    with world.locked("var/lib/apt/lists/lock"):
        result = world.run(f"KBOOTSTRAP_SCALE=1\n{installation('some')}")
    assert result.returncode == 100
    assert "message: another package manager is running" in result.stdout
    assert "did not finish within" in result.stderr


def test_a_package_run_that_never_ends_is_named(world: PackageWorld) -> None:
    with world.locked("var/lib/dpkg/lock-frontend"):
        result = world.run(f"KBOOTSTRAP_SCALE=1\n{installation('some', files=(world.package('some'),))}")
    assert result.returncode != 0
    assert "inspect it with ps -fp " in result.stderr


def test_a_failed_maintainer_script_is_run_again(world: PackageWorld) -> None:
    files = (world.package("some", depends="needed"), world.package("needed", script='[ ! -e "$DPKG_ROOT/full" ]'))
    (world.root / "full").touch()
    assert world.run(installation("some", files=files)).returncode != 0
    assert world.installed() == {"some": "unpacked", "needed": "half-configured"}
    (world.root / "full").unlink()
    result = world.run(installation("some", files=files))
    assert (result.returncode, world.installed()) == (0, {"some": "installed", "needed": "installed"}), result.stderr


def test_missing_dependencies_are_installed(world: PackageWorld) -> None:
    """The state after a full disk: one package is unpacked and its dependency is missing."""
    some, needed = world.package("some", depends="needed"), world.package("needed")
    world.run(f"dpkg --unpack {some}")
    result = world.run(installation("some", files=(some, needed)))
    assert (result.returncode, world.installed()) == (0, {"some": "installed", "needed": "installed"}), result.stderr


def test_an_installed_dependency_is_not_reinstalled(world: PackageWorld) -> None:
    needed = world.package("needed", script='echo configured >>"$DPKG_ROOT/log"')
    world.run(f"dpkg --install {needed}")
    result = world.run(installation("some", files=(world.package("some", depends="needed"), needed)))
    assert (result.returncode, world.installed()) == (0, {"some": "installed", "needed": "installed"}), result.stderr
    assert (world.root / "log").read_text() == "configured\n"


def test_a_package_that_requires_reinstallation_is_reinstalled(world: PackageWorld) -> None:
    """The state after a noexec /var. Without repositories, apt then does nothing."""
    world.run(f"dpkg --install {world.package('some', unpacking='false')}")
    assert world.installed() == {"some": "half-installed"}
    result = world.run(installation("some", files=(world.package("some"),)))
    assert (result.returncode, world.installed()) == (0, {"some": "installed"}), result.stderr


@pytest.mark.parametrize("broken", [{"script": "false"}, {"depends": "nothing-has-it"}, {"unpacking": "false"}])
def test_an_unrelated_broken_package_is_tolerated(world: PackageWorld, broken: dict[str, str]) -> None:
    world.run(f"dpkg --install {world.package('theirs', **broken)}")
    result = world.run(installation("some", files=(world.package("some"),)))
    assert result.returncode == 0, result.stderr
    assert world.installed()["some"] == "installed"
    assert "theirs" in world.installed()
