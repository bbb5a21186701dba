"""The script that provides Python, and the code that has to run without it."""

import ast
import hashlib
import sys
from importlib.resources import files
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import MACHINES
from kbootstrap.artifacts.bundles import provide_python
from kbootstrap.artifacts.bundles.provide_python import VERSION, packages_for, provide
from kbootstrap.distros import rhel

OLD_SOURCES = {
    "provide_python": Path(provide_python.__file__).read_text(),
    "in_pod": files("kbootstrap.smoke").joinpath("in_pod.py").read_text(),
    "dnf's query": rhel._QUERY,
}


@pytest.mark.parametrize("name", OLD_SOURCES)
def test_what_runs_with_a_machines_own_python_suits_3_9(name):
    ast.parse(OLD_SOURCES[name], feature_version=(3, 9))


@pytest.mark.parametrize("machine", MACHINES.values())
def test_the_lock_has_the_required_python_for_each_architecture(machine):
    assert [one for one in packages_for(machine) if f"/python-{VERSION}." in one.path]
    assert (Path(__file__).parents[3] / ".python-version").read_text().strip() == VERSION


def test_a_python_in_path_is_used(tmp_path, monkeypatch):
    (tmp_path / f"python{VERSION}").symlink_to(sys.executable)
    (tmp_path / "python3").symlink_to("/usr/bin/false")
    monkeypatch.setenv("PATH", str(tmp_path))
    assert Path(provide(tmp_path / "prefix", None, tmp_path)).samefile(sys.executable)
    assert not (tmp_path / "prefix").exists()


@pytest.mark.skipif(sys.platform != "linux", reason="the packages are for Linux")
def test_a_changed_package_is_refused_before_anything_is_replaced(tmp_path, monkeypatch):
    digest = hashlib.sha256(b"pinned").hexdigest()
    lock = "".join(f"{machine} noarch/{name}.conda {digest} MIT\n" for machine in MACHINES.values() for name in "ab")
    for name, text in {"lock": lock, "noarch/a.conda": "pinned", "noarch/b.conda": "other", "prefix/old": ""}.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(provide_python, "PACKAGES_LOCK", tmp_path / "lock")
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(SystemExit, match=r"damaged: noarch/b\.conda\. "):
        provide(tmp_path / "prefix", tmp_path, tmp_path)
    assert (tmp_path / "prefix/old").exists()
