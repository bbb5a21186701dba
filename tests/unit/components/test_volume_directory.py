"""Which directories of volumes are closed, with a real shell."""

import os
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.components.node import volume_directory
from tests.support.golden import contexts
from tests.support.local_host import due, make, read_here

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="changing an owner needs root")


def step(directory: Path, *, shared: bool = False):
    settings = {"addons": {"local-path": {"path": str(directory), "shared": shared}}}
    cluster = contexts.cluster(contexts.TOPOLOGIES["local"].hosts, settings)
    [command] = volume_directory.volume_directory(contexts.ctx(cluster, "w1"))
    return command


def is_open(directory: Path) -> bool:
    fact = volume_directory.is_open(PurePosixPath(directory))
    return read_here(fact)[fact]


def test_a_missing_directory_is_created_unless_it_is_shared(tmp_path):
    directory = tmp_path / "disk/volumes"
    assert (due(step(directory, shared=True)), is_open(directory)) == (None, False)
    make(step(directory))
    assert (directory.stat().st_mode & 0o777, due(step(directory))) == (0o700, None)


@pytest.mark.parametrize(("mode", "owner"), [(0o755, 0), (0o711, 0), (0o700, 1000)])
def test_an_open_directory_is_closed_through_a_link_unless_it_has_other_files(tmp_path, mode, owner):
    directory, link = tmp_path / "volumes", tmp_path / "link"
    for name in ("pvc-1_shop_data", "lost+found", "www"):
        (directory / name).mkdir(parents=True)
    link.symlink_to(directory)
    directory.chmod(mode)
    os.chown(directory, owner, 0)
    assert (due(step(link)), is_open(link)) == (None, True)
    (directory / "www").rmdir()
    make(step(link))
    assert (directory.stat().st_mode & 0o777, directory.stat().st_uid) == (0o700, 0)
    assert (due(step(link)), is_open(link)) == (None, False)


@pytest.mark.parametrize(("mode", "owner", "closes"), [(0o755, 0, True), (0o777, 65534, True), (0o777, 0, False)])
def test_on_a_file_server_only_a_change_that_root_squash_allows_is_made(tmp_path, monkeypatch, mode, owner, closes):
    monkeypatch.setattr(volume_directory, "_is_local", lambda _: "false")
    tmp_path.chmod(mode)
    os.chown(tmp_path, owner, 0)
    if due(step(tmp_path, shared=True)):
        make(step(tmp_path, shared=True))
    assert (is_open(tmp_path), tmp_path.stat().st_uid) == (not closes, owner)
