"""A bundle's install.sh replaces an earlier installation, and no other files."""

import os
import platform
import shutil
import subprocess
import sys
import tarfile
import zipfile
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path

import pytest

from kbootstrap.artifacts.bundles import provide_python

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="the script is for Linux")]


def write_wheel(directory: Path, name: str, version: str, requires: str = "") -> None:
    """Write a wheel with a command of the same name, which prints the version."""
    info = f"{name}-{version}.dist-info"
    members = {
        f"{name}.py": f"def main(): print('{version}')\n",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{requires}",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/entry_points.txt": f"[console_scripts]\n{name} = {name}:main\n",
        f"{info}/RECORD": "",
    }
    with zipfile.ZipFile(directory / f"{name}-{version}-py3-none-linux_{platform.machine()}.whl", "w") as wheel:
        for member, text in members.items():
            wheel.writestr(member, text)


@dataclass(frozen=True)
class Machine:
    """The home directory of a user who is not root."""

    directory: Path

    def install(self, home: Path, version: str = "2") -> subprocess.CompletedProcess[str]:
        wheels, tools = self.directory / f"wheels-{version}", self.directory / "tools"
        for directory in (wheels, tools):
            directory.mkdir(exist_ok=True)
        write_wheel(wheels, "kbootstrap", version, "Requires-Dist: dependency\n")
        write_wheel(wheels, "dependency", version)
        with tarfile.open(self.directory / "test.bundle", "w") as bundle:
            bundle.add(wheels, "wheels")
            bundle.add(provide_python.__file__, "python/provide_python.py")
        for name, body in {"id": "echo 1000", "ssh": "true", "python3": f'exec "{sys.executable}" "$@"'}.items():
            (tools / name).write_text(f"#!/bin/sh\n{body}\n")
            (tools / name).chmod(0o755)
        return subprocess.run(
            ["sh", str(files("kbootstrap.artifacts.bundles") / "install.sh"), str(self.directory / "test.bundle")],
            env={"PATH": f"{tools}:{os.defpath}", "HOME": str(self.directory), "KBOOTSTRAP_HOME": str(home)},
            capture_output=True,
            text=True,
            check=False,
        )


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An installation of version 1, made in an empty directory."""
    home = tmp_path_factory.mktemp("installed")
    done = Machine(tmp_path_factory.mktemp("machine")).install(home, "1")
    assert (done.returncode, done.stderr) == (0, "")
    return home


@pytest.fixture
def home(installed: Path, tmp_path: Path) -> Path:
    return shutil.copytree(installed, tmp_path / "my tools", symlinks=True)


def test_an_earlier_installation_is_upgraded(home: Path, tmp_path: Path) -> None:
    done = Machine(tmp_path).install(home)
    assert (done.returncode, done.stdout.splitlines()[:1]) == (0, ["2"]), done.stderr
    assert [path.name for path in home.glob("lib/*/site-packages/kbootstrap-*")] == ["kbootstrap-2.dist-info"]


@pytest.mark.parametrize("name", ["inventory.yml", ".ssh/id", "bin/kubectl"])
def test_a_directory_with_other_files_is_refused(tmp_path: Path, name: str) -> None:
    file = tmp_path / "mine" / name
    file.parent.mkdir(parents=True)
    file.write_text("mine")
    done = Machine(tmp_path).install(tmp_path / "mine")
    assert (done.returncode, file.read_text()) == (1, "mine")
    assert str(tmp_path / "mine" / Path(name).parts[0]) in done.stderr


def test_a_file_is_refused(tmp_path: Path) -> None:
    (file := tmp_path / "mine").write_text("mine")
    assert (Machine(tmp_path).install(file).returncode, file.read_text()) == (1, "mine")


@pytest.mark.parametrize(
    "name", ["backup.key", "bin/kubectl", "lib/notes", "lib/python3.15/site-packages/ansible-9.dist-info/REQUESTED"]
)
def test_an_installation_with_additions_is_refused(home: Path, tmp_path: Path, name: str) -> None:
    (home / name).parent.mkdir(parents=True, exist_ok=True)
    (home / name).write_text("mine")
    done = Machine(tmp_path).install(home)
    assert (done.returncode, (home / name).read_text()) == (1, "mine")
    assert done.stderr.splitlines()[1:-1] == [str(home / name.removesuffix("/REQUESTED"))]
