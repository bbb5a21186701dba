"""`kbootstrap artifacts check`, against fake servers on loopback, to which a proxy forwards every real hostname."""

import json
import re
import subprocess
import sys
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from threading import Event
from typing import Any

import pytest

from kbootstrap.artifacts.artifact import ArtifactKind, ArtifactRef
from kbootstrap.artifacts.availability import Availability, Status, check_availability
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.images.assemble import write_image
from kbootstrap.artifacts.recipes import Image
from kbootstrap.artifacts.source import SourceSettings
from tests.support.artifacts.availability import FILE, KUBELET, certificate, proxy, upstream
from tests.support.artifacts.gateway import Gateway, gateway
from tests.support.artifacts.publisher import Publisher, failing, hanging, rate_limited
from tests.support.image_registry import MANIFEST, ImageRegistry

__all__ = ["certificate", "proxy", "upstream"]

PROVISIONER = ArtifactRef("local-path-provisioner", "0.0.37", ArtifactKind.IMAGE)
MANIFESTS = "registry-1.docker.io/v2/rancher/local-path-provisioner/manifests"
TOKEN = "auth.docker.io/token?scope=repository%3Arancher%2Flocal-path-provisioner%3Apull&service=registry.docker.io"


def check(ref: ArtifactRef, **settings: Any) -> Availability:
    (result,) = check_availability([ref], SourceSettings(**settings))
    return result


def publish_patch(upstream: Publisher, patch: int) -> str:
    upstream.publish(path := FILE.replace("1.36.4", f"1.36.{patch}"), b"newer")
    return path


def manifest(request: BaseHTTPRequestHandler, _content: bytes, _over: Event) -> None:
    """Docker Hub's response: a challenge, unless the request has the token."""
    allowed = request.headers["Authorization"] == "Bearer anonymous"
    request.send_response(200 if allowed else 401)
    request.send_header("WWW-Authenticate", 'Bearer realm="https://auth.docker.io/token",service="registry.docker.io"')
    request.send_header("Content-Type", MANIFEST)
    request.end_headers()


def publish_images(upstream: Publisher, *tags: str) -> None:
    upstream.files |= {TOKEN: b'{"token": "anonymous"}', **{f"{MANIFESTS}/{tag}": b"" for tag in tags}}
    upstream.misbehaving |= {f"{MANIFESTS}/{tag}": manifest for tag in tags}


def test_a_published_file_with_its_digest_is_ok() -> None:
    result = check(KUBELET)
    assert (result.status, result.newer) == (Status.OK, None)
    assert [lookup.address for lookup in result.lookups] == [f"https://{FILE}", f"https://{FILE}.sha256"]


@pytest.mark.parametrize("path", [FILE, f"{FILE}.sha256"])
def test_a_404_is_missing(upstream: Publisher, path: str) -> None:
    del upstream.files[path]
    result = check(KUBELET)
    assert result.status is Status.MISSING
    assert [lookup.address for lookup in result.lookups if lookup.detail] == [f"https://{path}"]


def test_a_digest_file_that_lacks_the_file_or_contradicts_the_pin(
    upstream: Publisher, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kbootstrap.artifacts.availability.load_digests", lambda: {FILE: "0" * 64})
    assert "not the pinned one" in check(KUBELET).lookups[1].detail
    upstream.files[f"{FILE}.sha256"] = f"{'0' * 64}  kubectl\n".encode()
    assert check(KUBELET).status is Status.MISSING


@pytest.mark.parametrize("path", [FILE, f"{FILE}.sha256", FILE.replace("1.36.4", "1.36.5")])
@pytest.mark.parametrize("fault", ["401", "403", "429", "503", "limit", "hang", "portal"])
def test_an_unclear_response_is_unknown(upstream: Publisher, path: str, fault: str) -> None:
    upstream.files[path] = b"<!DOCTYPE html>Please log in" if fault == "portal" else b"content"
    if fault.isdigit():
        upstream.misbehaving[path] = failing(9, int(fault))
    elif fault != "portal":
        upstream.misbehaving[path] = rate_limited if fault == "limit" else hanging
    assert check(KUBELET, stall_timeout=1.0 if fault == "hang" else 20.0).status is Status.UNKNOWN


def test_the_latest_patch_is_found_across_gaps(upstream: Publisher) -> None:
    for patch in (5, 8):
        publish_patch(upstream, patch)
    result = check(KUBELET)
    assert (result.status, result.newer) == (Status.OUTDATED, "1.36.8")


def test_a_rate_limit_is_unknown_even_if_the_other_digest_source_is_missing(upstream: Publisher) -> None:
    api = "api.github.com/repos/flannel-io/flannel/releases/tags/v0.28.4"
    file = "github.com/flannel-io/flannel/releases/download/v0.28.4/flannel-v0.28.4-linux-amd64.tar.gz"
    upstream.files |= {api: b"", file: b"archive"}
    upstream.misbehaving[api] = rate_limited
    assert check(ArtifactRef("flanneld", "0.28.4")).status is Status.UNKNOWN


def test_images_are_looked_up_with_an_anonymous_token(upstream: Publisher) -> None:
    publish_images(upstream, "v0.0.38")
    result = check(PROVISIONER)
    assert (result.status, result.newer) == (Status.MISSING, "0.0.38")
    publish_images(upstream, "v0.0.37")
    assert check(PROVISIONER).status is Status.OUTDATED


@pytest.mark.parametrize("token", [None, b"[]", b"{}", b"<html>", b'{"token": "refused"}'])
def test_an_image_is_unknown_without_a_valid_token(upstream: Publisher, token: bytes | None) -> None:
    publish_images(upstream, "v0.0.37")
    del upstream.files[TOKEN]
    if token is not None:
        upstream.files[TOKEN] = token
    assert check(PROVISIONER).status is Status.UNKNOWN


def test_a_registry_that_claims_every_tag_is_unknown(certificate: Path, tmp_path: Path) -> None:
    archive = tmp_path / "image.tar"
    write_image(archive, certificate, "any:1", Image(repository="any"), name="any", arch="amd64")
    registry = ImageRegistry("127.0.0.1", {"traefik": archive}, certificate=certificate)
    with registry.serving(), gateway(f"https://{registry.host}") as way:
        result = check(ArtifactRef("traefik", "3.8.0", ArtifactKind.IMAGE), proxy=way.address)
    assert [lookup.status for lookup in result.lookups] == [Status.OK, Status.UNKNOWN]
    assert result.newer is None


def test_a_mirror_in_a_directory(tmp_path: Path, upstream: Publisher, proxy: Gateway) -> None:
    mirror = tmp_path / "mirror"
    assert check(KUBELET, mirror=mirror.as_uri()).status is Status.UNKNOWN
    mirror.mkdir()
    assert check(KUBELET, mirror=mirror.as_uri()).status is Status.MISSING
    for path, content in upstream.files.items():
        (mirror / path).parent.mkdir(parents=True, exist_ok=True)
        (mirror / path).write_bytes(content)
    assert check(KUBELET, mirror=mirror.as_uri()).status is Status.OK
    assert proxy.requests == []


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "kbootstrap", "artifacts", "check", "-k", "1.36.4", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)


@pytest.mark.slow
def test_exit_codes(upstream: Publisher, proxy: Gateway) -> None:
    assert run("kubelet").returncode == 0
    publish_patch(upstream, 5)
    outdated = run("kubelet")
    assert outdated.returncode == 2
    assert outdated.stdout.splitlines()[1].split() == ["kubernetes", "1.36.4", "outdated", "1.36.5"]
    proxy.refused.add("ghcr.io")
    assert run("kubelet", "traefik").returncode == 4
    missing = run("kubelet", "traefik", "runc")
    assert missing.returncode == 8
    assert re.search(r"runc +\S+ +missing +https://github.com/\S+/runc.amd64", missing.stdout)


@pytest.mark.slow
def test_without_a_network_every_project_is_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "http://robot:Unmistakable@127.0.0.1:1")
    done = run("--json")
    assert done.returncode == 4
    assert "Unmistakable" not in done.stdout + done.stderr
    found = {row["name"]: row["status"] for row in json.loads(done.stdout)}
    assert found == dict.fromkeys(load_catalogue().projects, "unknown")
