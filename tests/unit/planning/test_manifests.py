"""Loading the user's manifests during planning."""

import hashlib
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from unittest.mock import patch

import pytest

from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import InvalidInput
from kbootstrap.events import ignore
from kbootstrap.model.objects.manifests import Object
from kbootstrap.planning.manifests import load_user_objects
from tests.support.golden import contexts

ONE = "{apiVersion: v1, kind: ConfigMap, metadata: {name: one}}"


def objects_of(manifests: Mapping[str, object], program: Path, **sections: object) -> dict[str, tuple[Object, ...]]:
    cluster = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"manifests": manifests, **sections})
    with patch("kbootstrap.planning.manifests.local_binary", return_value=program):
        return load_user_objects(cluster, Cache(program.parent / "cache"), ignore)


def kubectl(directory: Path, script: str) -> Path:
    """Create a fake kubectl."""
    program = directory / "kubectl"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    return program


def kustomization(directory: Path) -> Path:
    (directory / "shop").mkdir()
    (directory / "shop/kustomization.yaml").write_text("resources: [a.yaml]\n")
    return directory / "shop"


def test_a_kustomization_is_built_by_kubectl(tmp_path: Path) -> None:
    program = kubectl(tmp_path, f'[ "$1 $2" = "kustomize {tmp_path}/shop" ] && echo "{ONE}"')
    found = objects_of({"shop": kustomization(tmp_path)}, program)
    assert [item["metadata"]["name"] for item in found["shop"]] == ["one"]


def test_all_problems_are_reported_at_once(tmp_path: Path) -> None:
    program = kubectl(tmp_path, "echo 'error: accumulating resources: no such file' >&2; exit 1")
    (tmp_path / "one.yaml").write_text("text")
    with pytest.raises(InvalidInput) as caught:
        objects_of({"shop": kustomization(tmp_path), "one": tmp_path / "one.yaml"}, program)
    assert [problem.message for problem in caught.value.problems] == [
        "`kubectl kustomize` failed: accumulating resources: no such file",
        "this is not a Kubernetes object",
    ]


def test_a_kubectl_for_another_architecture(tmp_path: Path) -> None:
    program = tmp_path / "kubectl"
    program.write_bytes(b"\x7fELF")
    program.chmod(0o755)
    with pytest.raises(InvalidInput) as caught:
        objects_of({"shop": kustomization(tmp_path)}, program)
    [problem] = caught.value.problems
    assert problem.message == "`kubectl kustomize` does not run on this machine: Exec format error"


def test_a_kustomization_that_builds_nothing_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput) as caught:
        objects_of({"shop": kustomization(tmp_path)}, kubectl(tmp_path, "true"))
    assert [problem.message for problem in caught.value.problems] == ["there are no Kubernetes objects in it"]


class Server(HTTPServer):
    """Serves ONE at every path that ends with one.yaml, also as a proxy, and records the requests."""

    def __init__(self) -> None:
        requests: list[str] = []

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                requests.append(self.path)
                self.send_response(HTTPStatus.OK if self.path.endswith("one.yaml") else HTTPStatus.NOT_FOUND)
                self.end_headers()
                self.wfile.write(ONE.encode())

        super().__init__(("127.0.0.1", 0), Handler)
        self.requests, self.url = requests, f"http://127.0.0.1:{self.server_port}"


@pytest.fixture
def server() -> Iterator[Server]:
    with Server() as running:
        Thread(target=running.serve_forever, args=(0.01,), daemon=True).start()
        yield running
        running.shutdown()


SHA256 = hashlib.sha256(ONE.encode()).hexdigest()


def test_a_url_is_downloaded_once(server: Server, tmp_path: Path) -> None:
    entries = {"shop": {"url": f"{server.url}/one.yaml", "sha256": SHA256.upper(), "namespace": "shop"}}
    for source in ("auto", "auto", "cache"):
        [item] = objects_of(entries, tmp_path / "kubectl", artifacts={"source": source})["shop"]
        assert item["metadata"] == {"name": "one", "namespace": "shop"}
    assert server.requests == ["/one.yaml"]


def test_downloads_and_kustomize_use_the_proxy_of_the_inventory(server: Server, tmp_path: Path) -> None:
    program = kubectl(tmp_path, f'[ "$https_proxy" = {server.url} ] && echo "{ONE}"')
    url = "http://manifests.invalid/one.yaml"
    entries = {"a": {"url": url, "sha256": SHA256, "namespace": "a"}, "b": kustomization(tmp_path)}
    assert [*objects_of(entries, program, proxy={"http": server.url})] == ["a", "b"]
    assert server.requests == [url]


def test_all_failed_downloads_are_reported_and_none_is_cached(server: Server, tmp_path: Path) -> None:
    objects_of({"old": {"url": f"{server.url}/one.yaml", "sha256": SHA256}}, tmp_path / "kubectl")
    entries = {
        "changed": {"url": f"{server.url}/one.yaml", "sha256": "0" * 64},
        "old": {"url": f"{server.url}/two.yaml", "sha256": SHA256},
    }
    with pytest.raises(InvalidInput) as caught:
        objects_of(entries, tmp_path / "kubectl")
    changed, missing = caught.value.problems
    assert (changed.place, f"is {SHA256}, not 000" in changed.message) == ("manifests.changed", True)
    assert "404" in missing.message
    assert "check the URL" in str(missing.hint)
    with pytest.raises(InvalidInput) as caught:
        objects_of(entries, tmp_path / "kubectl", artifacts={"source": "cache"})
    assert [problem.message.endswith("is not in the cache") for problem in caught.value.problems] == [True, True]
