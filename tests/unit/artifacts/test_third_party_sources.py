"""Packages are delivered although another source of this machine is broken. With the real apt, on local directories."""

import hashlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from kbootstrap.artifacts.deb import sources
from kbootstrap.artifacts.deb.packages import fetch_packages
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError

pytestmark = pytest.mark.skipif(shutil.which("apt-get") is None, reason="needs apt")


def repository(directory: Path, component: str, fields: str) -> str:
    """Create a repository with the package `server`, and return its line for sources.list."""
    control = f"Package: server\n{fields}\nArchitecture: amd64\nMaintainer: a@example.com\nDescription: x\n"
    index = directory / f"dists/bookworm/{component}/binary-amd64/Packages"
    index.parent.mkdir(parents=True)
    (directory / "server/DEBIAN").mkdir(parents=True, mode=0o755)
    (directory / "server/DEBIAN/control").write_text(control)
    subprocess.run(["dpkg-deb", "--build", directory / "server"], check=True, capture_output=True)
    deb = (directory / "server.deb").read_bytes()
    index.write_text(f"{control}Filename: server.deb\nSize: {len(deb)}\nSHA256: {hashlib.sha256(deb).hexdigest()}\n")
    return f"deb [trusted=yes] copy:{directory} bookworm {component}\n"


@pytest.fixture
def vendor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The source file of a third party, on a machine whose distribution has version 1 of `server`."""
    monkeypatch.setattr(sources, "CONFIGURATION", tmp_path)
    monkeypatch.setattr(sources, "read_os_release", lambda: {"VERSION_CODENAME": "bookworm"})
    (tmp_path / "sources.list").write_text(repository(tmp_path / "debian", "main", "Version: 1"))
    (tmp_path / "sources.list.d").mkdir()
    return tmp_path / "sources.list.d/vendor.list"


def versions(cache: Cache, name: str = "server") -> list[str]:
    found = fetch_packages([name], release="bookworm", arch="amd64", installed={}, cache=cache)
    return [deb.ref.version for deb in found.debs]


@pytest.mark.parametrize("line", ["deb file:/vanished bookworm stable", "<html>vanished</html>"])
def test_a_broken_source_is_left_out(vendor: Path, cache: Cache, line: str) -> None:
    vendor.write_text(line)
    assert versions(cache) == ["1"]
    with pytest.raises(ArtifactError) as caught:
        versions(cache, "database")
    assert "Unable to locate package database" in (caught.value.output or "")


@pytest.mark.parametrize(("fields", "expected"), [("Version: 2", "2"), ("Version: 2\nDepends: absent", "1")])
def test_a_third_party_package_is_used_only_if_installable(
    vendor: Path, cache: Cache, tmp_path: Path, fields: str, expected: str
) -> None:
    vendor.write_text(repository(tmp_path / "vendor", "stable", fields))
    assert versions(cache) == [expected]


@pytest.mark.usefixtures("vendor")
def test_this_machines_hooks_do_not_run(cache: Cache, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "apt.conf").write_text(f'APT::Update::Post-Invoke-Success {{"touch {tmp_path}/stamp";}};')
    monkeypatch.setenv("APT_CONFIG", str(tmp_path / "apt.conf"))
    versions(cache)
    assert not (tmp_path / "stamp").exists()


@pytest.mark.usefixtures("vendor")
def test_an_identical_host_needs_no_source_however_much_later(cache: Cache, tmp_path: Path) -> None:
    versions(cache)
    shutil.rmtree(tmp_path / "debian")
    assert versions(cache) == ["1"]
    os.utime(next((cache.root / "packages").iterdir()), (1, 1))
    assert versions(cache) == ["1"]
