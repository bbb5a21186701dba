"""Which binaries a control machine gets, and where a backup is read. The machine is a Mac with a release mirror."""

import platform
import re
from collections.abc import Iterator
from contextlib import ExitStack, nullcontext
from pathlib import Path
from unittest.mock import Mock

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.go.build import BuildSource
from kbootstrap.artifacts.obtain import jobs_for
from kbootstrap.artifacts.store.cache import bundled_key, default_cache
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.backups.serving import serve
from kbootstrap.backups.serving.placement import NotRunnableHere, binaries_for_host, scratch_here
from kbootstrap.errors import ArtifactError, CommandFailed, Unreachable
from kbootstrap.events import Event, Note, ignore
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.artifacts import release_of, with_artifact_settings
from kbootstrap.planning.local_commands import local_binary
from tests.support.e2e.laptop import publish_for_macos
from tests.support.fakes import FakeConnection
from tests.support.golden import contexts

CLUSTER = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {})
ETCDUTL, APISERVER, HELM = map(release_of(CLUSTER).ref, ("etcdutl", "kube-apiserver", "helm"))
OFFLINE = with_artifact_settings(CLUSTER, source="cache")
RECIPIENT = str(pyrage.x25519.Identity.generate().to_public())


@pytest.fixture(autouse=True)
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setattr(platform, "system", lambda: "Darwin")
    monkeypatch.setattr(platform, "machine", lambda: "arm64")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    publish_for_macos(tmp_path / "mirror", release_of(CLUSTER), lambda ref: f"#!/bin/sh\necho {ref.name}".encode())
    return with_artifact_settings(CLUSTER, source="release", mirror=(tmp_path / "mirror").as_uri())


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def built(ref: ArtifactRef, directory: Path) -> Path:
    """Add a binary to the cache as if it had been built for this machine."""
    (directory / "built").write_text(ref.name)
    key = BuildSource(Mock()).key(jobs_for([ref], "arm64", "darwin")[0], ref.name)
    return default_cache().add(key, ref, directory / "built").path


def test_etcd_runs_here(cluster: Cluster) -> None:
    with scratch_here(cluster, [ETCDUTL], ignore) as (scratch, binaries):
        assert scratch.run([binaries["etcdutl"]], seconds=30) == "etcdutl\n"


def test_an_apiserver_runs_here_only_if_the_user_has_built_it(
    cluster: Cluster, stack: ExitStack, tmp_path: Path
) -> None:
    with pytest.raises(NotRunnableHere, match=r"^kube-apiserver \S+ is not published for darwin/arm64"):
        stack.enter_context(scratch_here(cluster, [ETCDUTL, APISERVER], ignore))
    assert not default_cache().contents()
    apiserver = built(APISERVER, tmp_path)
    _, binaries = stack.enter_context(scratch_here(cluster, [ETCDUTL, APISERVER], ignore))
    assert binaries["kube-apiserver"] == apiserver


@pytest.mark.parametrize(("machine", "arch"), [("x86_64", "amd64"), ("aarch64", "arm64")])
def test_a_bundle_has_binaries_only_for_hosts(machine: str, arch: str, stack: ExitStack, tmp_path: Path) -> None:
    for one in ("amd64", "arm64"):
        (tmp_path / one).write_text(one)
        default_cache().add(bundled_key(ETCDUTL.name, ETCDUTL.version, one), ETCDUTL, tmp_path / one)
    with pytest.raises(NotRunnableHere, match="not in the cache"):
        stack.enter_context(scratch_here(OFFLINE, [ETCDUTL], ignore))
    host = FakeConnection()
    host.expect("uname -m", machine)
    assert binaries_for_host(OFFLINE, host, [ETCDUTL], ignore)["etcdutl"].read_text() == arch


def test_the_users_own_binary_is_the_fallback(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ArtifactError) as caught:
        local_binary(OFFLINE, HELM, ignore)
    assert re.search("artifacts fetch.*; or install helm on this machine", caught.value.hint or "")
    (tmp_path / "helm").touch(mode=0o755)
    events: list[Event] = []
    assert local_binary(OFFLINE, HELM, events.append) == tmp_path / "helm"
    assert [event.level for event in events if isinstance(event, Note)] == ["warning"]
    assert local_binary(cluster, HELM, ignore).read_text().endswith("echo helm")


def test_targets_are_read_with_the_pinned_rclone_unless_one_is_installed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup = {"recipients": [RECIPIENT], "targets": {"offsite": {"type": "s3", "path": "bucket"}}}
    cluster = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"backup": backup, "artifacts": {"source": "cache"}})
    ref = release_of(cluster).ref("rclone")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("kbootstrap.backups.archives.targets.private_dir", lambda: nullcontext(tmp_path))

    def binaries() -> list[Path]:
        with target_sources(cluster) as targets:
            return [Path(target.binary) for target in targets]

    assert binaries() == []
    pinned = built(ref, tmp_path)
    assert binaries() == [pinned]
    (tmp_path / "rclone").touch(mode=0o755)
    assert binaries() == [tmp_path / "rclone"]


def test_only_a_control_plane_host_is_the_fallback(stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    down = {"cp3": Unreachable("no route")}

    def connect(_cluster: Cluster, hosts: list) -> object:
        return nullcontext(({host.name: FakeConnection(host.name) for host in hosts if host.name not in down}, down))

    monkeypatch.setattr(serve, "connect_reachable", connect)
    assert serve._fallback_host(stack, CLUSTER, "not here", ignore).name == "cp2"
    down |= dict.fromkeys(("cp1", "cp2"), Unreachable("no route"))
    with pytest.raises(CommandFailed, match="not here, and no control-plane host can be reached"):
        serve._fallback_host(stack, CLUSTER, "not here", ignore)


def test_binaries_are_built_only_if_no_host_can_read_the_backup(
    stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    def here(*_: object, may_build: bool = False) -> object:
        if not may_build:
            raise NotRunnableHere("no download")
        return nullcontext("built here")

    monkeypatch.setattr(serve, "scratch_here", here)
    monkeypatch.setattr(serve, "scratch_on", lambda *_: nullcontext("on a host"))
    monkeypatch.setattr(serve, "_fallback_host", Mock(side_effect=[FakeConnection(), CommandFailed("no host")]))
    backup = Mock(**{"archive.manifest.db_bytes": 1})
    places = [serve.open_scratch(stack, CLUSTER, None, (), backup, Mock(), ignore) for _ in range(2)]
    assert places == ["on a host", "built here"]
