import bz2
import errno
import hashlib
import io
import json
import re
import socket
import zipfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.artifacts import release as release_module
from kbootstrap.artifacts.artifact import ArtifactKind, ArtifactRef, Origin
from kbootstrap.artifacts.go.build import BuildSource
from kbootstrap.artifacts.http.client import HttpClient
from kbootstrap.artifacts.http.digests import find_digest
from kbootstrap.artifacts.http.failures import Unavailable
from kbootstrap.artifacts.http.transfer import DownloadTimeouts, fetch
from kbootstrap.artifacts.obtain import get_artifacts, mirror_paths
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Event, Note, Progress
from tests.support.artifacts.publisher import (
    ETCD,
    KUBERNETES,
    RUNC,
    Misbehaviour,
    Publisher,
    archive,
    breaking_off,
    corrupted,
    dripping,
    failing,
    hanging,
    in_turn,
    rate_limited,
    truncated,
    whole,
)

KUBELET = ArtifactRef("kubelet", "1.36.4")
RUNC_REF = ArtifactRef("runc", "1.5.2")
CONTENT = b"\x7fELF kubelet" * 1000


@pytest.fixture(autouse=True)
def no_pins(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(release_module, "load_digests", dict)


@pytest.fixture
def kubelet(publisher: Publisher) -> str:
    path = f"{KUBERNETES}/kubelet"
    publisher.publish(path, CONTENT)
    return path


def test_a_published_file_is_downloaded_once(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str
) -> None:
    events: list[Event] = []
    artifact = get_artifacts([KUBELET], settings, cache, events.append)[KUBELET]
    assert artifact.path.read_bytes() == CONTENT
    assert artifact.reference is None
    assert Progress("kubelet 1.36.4", len(CONTENT), len(CONTENT)) in events
    assert get_artifacts([KUBELET], settings, cache)[KUBELET] == artifact
    assert publisher.requests[kubelet] == 1


def test_files_of_an_archive_come_from_one_download(
    publisher: Publisher, settings: SourceSettings, cache: Cache
) -> None:
    content = archive({f"etcd-v3.6.16-linux-amd64/{name}": name.encode() for name in ("etcd", "etcdctl", "README.md")})
    path = f"{ETCD}/etcd-v3.6.16-linux-amd64.tar.gz"
    publisher.publish(path, content)
    digest = publisher.files.pop(f"{path}.sha256").decode()
    publisher.files[f"{ETCD}/SHA256SUMS"] = f"{'0' * 64}  other.tar.gz\n{digest}  {Path(path).name}\n".encode()
    wanted = [ArtifactRef("etcd", "3.6.16"), ArtifactRef("etcdctl", "3.6.16")]
    found = get_artifacts(wanted, settings, cache)
    assert [found[ref].path.read_bytes() for ref in wanted] == [b"etcd", b"etcdctl"]
    assert publisher.requests[path] == 1
    with pytest.raises(ArtifactError, match="does not contain etcdutl"):
        get_artifacts([ArtifactRef("etcdutl", "3.6.16")], settings, cache)


def test_a_mirror_needs_only_the_listed_addresses(publisher: Publisher, settings: SourceSettings, cache: Cache) -> None:
    wanted = [ArtifactRef(name, "1.36.4") for name in ("kubelet", "kubectl")]
    wanted += [RUNC_REF, ArtifactRef("pause", "3.10.2", ArtifactKind.IMAGE)]
    listed = mirror_paths(wanted, "amd64")
    files = [address for address in listed if not address.endswith((".sha256", ".sha256sum"))]
    for file in files:
        publisher.publish(file, file.encode())
    publisher.files[f"{RUNC}/runc.sha256sum"] = publisher.files.pop(f"{RUNC}/runc.amd64.sha256") + b"  runc.amd64\n"
    get_artifacts(wanted, settings, cache)
    assert set(publisher.requests) == set(listed)
    assert len(listed) == 6


@pytest.mark.parametrize(
    ("misbehaviour", "message"),
    [
        (truncated, "ended after 6000 of 12000 bytes"),
        (corrupted, "instead of"),
        (failing(99), "503"),
        (failing(99, 403), "403"),
    ],
)
def test_a_bad_download_is_an_error_and_not_kept(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str, misbehaviour: Misbehaviour, message: str
) -> None:
    publisher.misbehaving[kubelet] = misbehaviour
    with pytest.raises(ArtifactError, match=message) as caught:
        get_artifacts([KUBELET], settings, cache)
    assert "kubelet" in str(caught.value)
    assert caught.value.hint
    assert cache.contents() == []
    assert not list((cache.root / "work").iterdir())
    del publisher.misbehaving[kubelet]
    assert get_artifacts([KUBELET], settings, cache)[KUBELET].path.read_bytes() == CONTENT


def test_a_hanging_server_times_out(publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str) -> None:
    publisher.misbehaving[kubelet] = hanging
    with pytest.raises(Unavailable, match=r"kubelet: no data from 127\.0\.0\.1:\d+ for 0\.3 s"):
        get_artifacts([KUBELET], replace(settings, stall_timeout=0.3), cache)
    assert cache.contents() == []


def test_a_slow_server_times_out(publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str) -> None:
    publisher.misbehaving[kubelet] = dripping
    with pytest.raises(Unavailable, match="too slow"):
        get_artifacts([KUBELET], replace(settings, download_deadline=0.2), cache)


@pytest.mark.parametrize("misbehaviour", [failing(2), failing(2, 429)])
def test_transient_failures_are_retried(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str, misbehaviour: Misbehaviour
) -> None:
    publisher.misbehaving[kubelet] = misbehaviour
    assert KUBELET in get_artifacts([KUBELET], settings, cache)
    assert publisher.requests[kubelet] == 3


def test_a_broken_download_is_resumed(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str
) -> None:
    publisher.misbehaving[kubelet] = breaking_off(after=2500)
    assert get_artifacts([KUBELET], settings, cache)[KUBELET].path.read_bytes() == CONTENT
    assert publisher.requests[kubelet] == 5


def test_a_download_restarts_if_the_file_changes(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str
) -> None:
    """The server signals the change by sending the whole file."""
    publisher.misbehaving[kubelet] = in_turn(breaking_off(after=100), truncated, whole)
    assert get_artifacts([KUBELET], settings, cache)[KUBELET].path.read_bytes() == CONTENT


PORTAL = b"\n<!DOCTYPE html><title>Guest network: please log in</title>"


@pytest.mark.parametrize("suffix", ["", ".sha256"])
def test_a_captive_portal_page_is_reported(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str, suffix: str
) -> None:
    publisher.files[kubelet + suffix] = PORTAL
    with pytest.raises(Unavailable, match=f"kubelet{suffix} leads to a web page") as caught:
        get_artifacts([KUBELET], settings, cache)
    assert "browser" in str(caught.value.hint)


FLANNELD = ArtifactRef("flanneld", "0.28.4")
FLANNEL_RELEASES = "github.com/flannel-io/flannel/releases"


@pytest.fixture
def flannel(publisher: Publisher) -> str:
    """Publish flannel behind an exhausted GitHub API; return the archive's digest."""
    packed, api = archive({"flanneld": CONTENT}), "api.github.com/repos/flannel-io/flannel/releases/tags/v0.28.4"
    publisher.files |= {f"{FLANNEL_RELEASES}/download/v0.28.4/flannel-v0.28.4-linux-amd64.tar.gz": packed, api: b""}
    publisher.misbehaving[api] = rate_limited
    return hashlib.sha256(packed).hexdigest()


def test_flannels_digest_comes_from_the_release_page_when_the_api_refuses(
    publisher: Publisher, settings: SourceSettings, cache: Cache, flannel: str
) -> None:
    publisher.files[f"{FLANNEL_RELEASES}/expanded_assets/v0.28.4"] = "".join(
        f'<clipboard-copy id="clipboard-button-sha256:{digest}" aria-label="Copy to clipboard digest for '
        f'flannel-v0.28.4-linux-{arch}.tar.gz" type="button" value="sha256:{digest}"></clipboard-copy>'
        for arch, digest in (("arm", "0" * 64), ("amd64", flannel), ("arm64", "1" * 64))
    ).encode()
    assert get_artifacts([FLANNELD], settings, cache)[FLANNELD].path.read_bytes() == CONTENT


def test_kube_router_needs_no_github_api(publisher: Publisher, settings: SourceSettings, cache: Cache) -> None:
    ref, packed = ArtifactRef("kube-router", "2.11.2"), archive({"kube-router": CONTENT})
    place = "github.com/cloudnativelabs/kube-router/releases/download/v2.11.2"
    name = "kube-router_2.11.2_linux_amd64.tar.gz"
    publisher.files[f"{place}/{name}"] = packed
    publisher.files[f"{place}/checksums.txt"] = f"{hashlib.sha256(packed).hexdigest()}  {name}\n".encode()
    assert get_artifacts([ref], settings, cache)[ref].path.read_bytes() == CONTENT
    assert set(publisher.requests) == set(publisher.files)


@pytest.mark.usefixtures("flannel")
@pytest.mark.parametrize(
    ("mirror", "cause", "advice"),
    [(None, "rate limit", "per hour"), ("http://127.0.0.1:1", "Connection refused", "network")],
)
def test_a_failed_build_does_not_hide_why_the_download_failed(
    settings: SourceSettings,
    cache: Cache,
    monkeypatch: pytest.MonkeyPatch,
    mirror: str | None,
    cause: str,
    advice: str,
) -> None:
    def no_go(*_: object) -> None:
        raise ArtifactError("building needs Go", hint="get a tool of the build; to build it instead: install Go")

    monkeypatch.setattr(BuildSource, "provide", no_go)
    with pytest.raises(ArtifactError, match=f"flannel 0.28.4 cannot be downloaded: .*{cause}.* needs Go") as caught:
        get_artifacts([FLANNELD], replace(settings, origin=Origin.AUTO, mirror=mirror or settings.mirror), cache)
    assert re.search(f"{advice}.*; to build it instead: install Go", str(caught.value.hint))
    assert str(caught.value.hint).count("instead") == 1


def test_the_reason_for_not_downloading_is_reported(
    settings: SourceSettings, cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(BuildSource, "provide", lambda *_: pytest.fail("built"))
    monkeypatch.setattr(BuildSource, "key", lambda *_: None)
    events: list[Event] = []
    with pytest.raises(pytest.fail.Exception):
        get_artifacts(
            [KUBELET], replace(settings, origin=Origin.AUTO, mirror="http://127.0.0.1:1"), cache, events.append
        )
    [note] = [event for event in events if isinstance(event, Note)]
    assert note.text.endswith("127.0.0.1:1: Connection refused; building kubernetes 1.36.4 instead")


def test_a_missing_file_is_not_retried(publisher: Publisher, settings: SourceSettings, cache: Cache) -> None:
    with pytest.raises(Unavailable, match="404"):
        get_artifacts([KUBELET], settings, cache)
    assert publisher.requests == {f"{KUBERNETES}/kubelet.sha256": 1}


def test_a_file_without_a_published_digest_is_rejected(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str
) -> None:
    publisher.files[f"{kubelet}.sha256"] = b"not found"
    with pytest.raises(ArtifactError, match="has no SHA-256"):
        get_artifacts([KUBELET], settings, cache)
    assert publisher.requests[kubelet] == 0


def test_a_pinned_digest_takes_precedence(
    publisher: Publisher,
    settings: SourceSettings,
    cache: Cache,
    kubelet: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(release_module, "load_digests", lambda: {kubelet: "0" * 64})
    with pytest.raises(ArtifactError, match="instead of 0000"):
        get_artifacts([KUBELET], settings, cache)
    assert publisher.requests[f"{kubelet}.sha256"] == 0


def test_connection_refused(settings: SourceSettings, cache: Cache) -> None:
    with pytest.raises(Unavailable, match="refused"):
        get_artifacts([KUBELET], replace(settings, mirror="http://127.0.0.1:1"), cache)


def test_a_full_disk_matches_no_proxy(
    settings: SourceSettings, cache: Cache, kubelet: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def onto_full_disk(
        url: str, target: Path, web: HttpClient, timeouts: DownloadTimeouts, watch: Callable[[int, int | None], None]
    ) -> str:
        return fetch(url, Path("/dev/full"), web, timeouts, watch)

    monkeypatch.setattr(release_module, "fetch", onto_full_disk)
    with pytest.raises(ArtifactError, match=r"kubernetes 1\.36\.4: no space left in") as caught:
        get_artifacts([KUBELET], settings, cache)
    assert isinstance(caught.value.__cause__, OSError)
    assert caught.value.__cause__.errno == errno.ENOSPC
    assert "XDG_CACHE_HOME" in (caught.value.hint or "")


@pytest.mark.slow
def test_a_slow_server_is_not_taken_for_a_missing_network(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str
) -> None:
    def late(request, content, over) -> None:
        over.wait(2.5)
        whole(request, content, over)

    publisher.misbehaving[f"{kubelet}.sha256"] = in_turn(failing(1), late)
    auto = replace(settings, origin=Origin.AUTO, may_build=False, connect_timeout=0.1, stall_timeout=1).scaled(10)
    assert get_artifacts([KUBELET], auto, cache)[KUBELET].origin == f"downloaded from {publisher.address}"


def test_a_connection_that_is_never_established_has_the_shorter_timeout(settings: SourceSettings, cache: Cache) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        pytest.raises(Unavailable, match=r"no connection within 0\.1 s"),
    ):
        mirror = f"https://127.0.0.1:{server.getsockname()[1]}"
        get_artifacts([KUBELET], replace(settings, mirror=mirror, connect_timeout=0.1), cache)


def test_origin_cache_downloads_nothing(
    settings: SourceSettings, cache: Cache, publisher: Publisher, kubelet: str
) -> None:
    only = replace(settings, origin=Origin.CACHE)
    with pytest.raises(ArtifactError, match=r"not in the cache: kubelet 1\.36\.4"):
        get_artifacts([KUBELET], only, cache)
    assert publisher.requests == {}
    get_artifacts([KUBELET], settings, cache)
    assert KUBELET in get_artifacts([KUBELET], only, cache)


def test_the_first_failure_stops_the_rest(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str
) -> None:
    publisher.publish(f"{RUNC}/runc.amd64", b"runc")
    digest = publisher.files.pop(f"{RUNC}/runc.amd64.sha256").decode()
    publisher.files[f"{RUNC}/runc.sha256sum"] = f"{digest}  runc.amd64\n{'1' * 64}  runc.arm64\n".encode()
    publisher.misbehaving[kubelet] = corrupted
    with pytest.raises(ArtifactError, match="kubelet"):
        get_artifacts([KUBELET, RUNC_REF], settings, cache)


def test_an_unwritable_cache_is_reported(settings: SourceSettings, tmp_path: Path, kubelet: str) -> None:
    (tmp_path / "file").write_text("in the way")
    with pytest.raises(ArtifactError, match="file"):
        get_artifacts([KUBELET], settings, Cache(tmp_path / "file" / "cache"))


def test_digests_that_github_publishes() -> None:
    assets = [
        {"name": "flannel.tar.gz", "digest": f"sha256:{'AB' * 32}"},
        {"name": "old.tar.gz", "digest": None},
        {"name": "odd.tar.gz", "digest": "sha512:00"},
    ]
    text = json.dumps({"assets": assets})
    assert find_digest(text, "flannel.tar.gz") == "ab" * 32
    for name in ("old.tar.gz", "odd.tar.gz", "another.tar.gz"):
        assert find_digest(text, name) is None
    for strange in ("{", "{}", '{"assets": [1]}', '{"assets": null}'):
        assert find_digest(strange, "flannel.tar.gz") is None


@given(digest=st.binary(min_size=32, max_size=32), name=st.sampled_from(["kubelet", "runc.amd64", "a-1.tgz"]))
def test_digests_are_found_in_every_published_form(digest: bytes, name: str) -> None:
    text, other = digest.hex(), "f" * 64
    assert find_digest(text, name) == text
    assert find_digest(f"{text.upper()}\n", name) == text
    assert find_digest(f"{other}  other\n{text}  {name}\n", name) == text
    assert find_digest(f"{text} *./{name}\n", name) == text
    assert find_digest(f"{text} *{name}\r\n{other} *other\r\n", name) == text
    assert find_digest(f"{other}  other\n{text}  release-v1/{name}\n", name) == text
    assert find_digest(f"SHA256 (other) = {other}\nSHA256 ({name}) = {text}\n", name) == text
    assert find_digest(f"-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n{text}  {name}\n", name) == text
    assert find_digest(f"{text}  another\n", name) is None
    assert find_digest(f"{text}  {name}.asc\n", name) is None
    assert find_digest("", name) is None


def test_each_platform_has_its_own_file_and_digest(
    publisher: Publisher, settings: SourceSettings, cache: Cache, kubelet: str
) -> None:
    publisher.publish(kubelet.replace("amd64", "arm64"), b"for arm64")
    arm64 = replace(settings, arch="arm64")
    assert get_artifacts([KUBELET], settings, cache)[KUBELET].path.read_bytes() == CONTENT
    with pytest.raises(ArtifactError, match=r"kubelet 1\.36\.4 \(for linux/arm64\)"):
        get_artifacts([KUBELET], replace(arm64, origin=Origin.CACHE), cache)
    assert get_artifacts([KUBELET], arm64, cache)[KUBELET].path.read_bytes() == b"for arm64"


def test_a_mac_gets_etcd_from_a_zip_archive(publisher: Publisher, settings: SourceSettings, cache: Cache) -> None:
    content, ref = io.BytesIO(), ArtifactRef("etcdutl", "3.6.16")
    with zipfile.ZipFile(content, "w") as zipped:
        zipped.writestr("etcd-v3.6.16-darwin-arm64/etcdutl", CONTENT)
    path = f"{ETCD}/etcd-v3.6.16-darwin-arm64.zip"
    publisher.publish(path, content.getvalue())
    publisher.files[f"{ETCD}/SHA256SUMS"] = publisher.files.pop(f"{path}.sha256") + f"  {Path(path).name}\n".encode()
    assert get_artifacts([ref], replace(settings, os="darwin", arch="arm64"), cache)[ref].path.read_bytes() == CONTENT


def test_restic_comes_from_a_bzip2_file(publisher: Publisher, settings: SourceSettings, cache: Cache) -> None:
    ref, name = ArtifactRef("restic", "0.18.0"), "restic_0.18.0_linux_amd64.bz2"
    place = ETCD.replace("etcd-io/etcd", "restic/restic").replace("3.6.16", ref.version)
    publisher.publish(f"{place}/{name}", bz2.compress(CONTENT))
    publisher.files[f"{place}/SHA256SUMS"] = publisher.files.pop(f"{place}/{name}.sha256") + f"  {name}\n".encode()
    assert get_artifacts([ref], settings, cache)[ref].path.read_bytes() == CONTENT
