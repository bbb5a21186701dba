"""crane, Helm, curl and apt-helper with the inventory's mirrors. Every upstream server is a closed loopback port."""

import hashlib
import json
import shutil
import tarfile
from dataclasses import replace

import pytest

from kbootstrap.artifacts.http.failures import Unavailable
from kbootstrap.artifacts.images.assemble import write_image
from kbootstrap.artifacts.images.layout import pull_layouts
from kbootstrap.artifacts.images.pull import pull_image
from kbootstrap.artifacts.recipes import Image
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import CommandFailed
from kbootstrap.facts.network.registries import ManifestReachable
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.sections.charts import Chart
from kbootstrap.model.sections.manifest_sources import ManifestSource
from kbootstrap.model.sections.registries import Registry
from kbootstrap.planning.helm import Helm
from kbootstrap.planning.manifests import fetch_manifest
from kbootstrap.planning.remote_charts import fetch_chart
from tests.support.artifacts.publisher import archive, publishing, redirecting
from tests.support.contracts.cached import program
from tests.support.golden import contexts
from tests.support.image_registry import ImageRegistry
from tests.support.local_host import shell

UPSTREAM = "127.0.0.1:1"
NAME = ImageName.parse(f"{UPSTREAM}/team/app:1")
CHART = archive({"shop/Chart.yaml": b"apiVersion: v2\nname: shop\nversion: 1.0.0\n"})
OCI_MANIFEST = "application/vnd.oci.image.manifest.v1+json"


def sha256(content):
    return hashlib.sha256(content).hexdigest()


def cluster(**settings):
    return contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, settings)


@pytest.fixture
def cache(tmp_path):
    return Cache(tmp_path / "cache")


@pytest.fixture
def helm(tmp_path):
    return Helm(program("helm"), {f"HELM_{kind}_HOME": str(tmp_path / kind) for kind in ("CONFIG", "CACHE", "DATA")})


@pytest.fixture
def mirror():
    with publishing() as publisher:
        yield publisher


@pytest.fixture
def registry(tmp_path):
    (tmp_path / "binary").write_text("binary")
    write_image(tmp_path / "app.tar", tmp_path / "binary", "any:1", Image(repository="any"), name="any", arch="amd64")
    with ImageRegistry("127.0.0.1", {"app": tmp_path / "app.tar"}).serving() as serving:
        yield serving


@pytest.mark.parametrize(
    ("path", "root", "scheme"),
    [("/", "/v2", "Basic"), ("/v2/hub", "/v2/hub", "Bearer"), ("/repository/hub", "/repository/hub/v2", "Bearer")],
)
def test_an_image_from_a_mirror_keeps_its_name(registry, cache, tmp_path, path, root, scheme):
    registry.root, registry.scheme, registry.login = root, scheme, "robot:secret"
    (tmp_path / "password").write_text("secret\r\n")
    entries = {
        "_default": Registry(mirrors=("http://127.0.0.1:2", f"http://{registry.host}{path}")),
        registry.host: Registry(username="robot", password_file=tmp_path / "password"),
    }
    settings = SourceSettings(registries=entries, retry_pause=0)
    with tarfile.open(pull_image(NAME, settings, cache, lambda: program("crane")).path) as image:
        assert json.load(image.extractfile("manifest.json"))[0]["RepoTags"] == [str(NAME)]
    assert f"{root}/team/app/manifests/1?ns={UPSTREAM}" in [request.path for request in registry.asked]
    [layout] = pull_layouts([NAME], ["amd64"], settings, cache, program("crane"))
    assert layout.digest.startswith("sha256:")


def test_a_failed_pull_names_every_server_and_no_password(registry, cache):
    registry.login = "robot:secret"
    entries = {UPSTREAM: Registry(mirrors=(f"http://robot:mistyped@{registry.host}",))}
    with pytest.raises(Unavailable, match=rf"{registry.host} returned 401.*{UPSTREAM}: Connection refused") as raised:
        pull_image(NAME, SourceSettings(registries=entries, retry_pause=0), cache, lambda: pytest.fail("crane"))
    assert "mistyped" not in raised.value.message


@pytest.mark.parametrize("url", ["files/shop.tgz", f"https://{UPSTREAM}/charts/files/shop.tgz"])
def test_a_chart_of_a_repository_comes_from_the_file_mirror(mirror, helm, cache, url):
    index = {"entries": {"shop": [{"version": "1.0.0", "urls": [url], "digest": sha256(CHART)}]}}
    wanted = Chart(chart="shop", repository=f"https://{UPSTREAM}/charts", version="1.0.0")
    mirrored = cluster(artifacts={"mirror": mirror.address})
    for content, problem in ((b"<html>", "does not list shop 1.0.0"), (json.dumps(index).encode(), "has the digest")):
        mirror.files = {f"{UPSTREAM}/charts/index.yaml": content, f"{UPSTREAM}/charts/files/shop.tgz": b"replaced"}
        with pytest.raises(CommandFailed, match=f"{problem}.*`helm pull` failed"):
            fetch_chart(wanted, mirrored, helm, cache)
    mirror.files[f"{UPSTREAM}/charts/files/shop.tgz"] = CHART
    assert fetch_chart(wanted, mirrored, helm, cache).path.read_bytes() == CHART


def test_an_oci_chart_comes_from_the_registry_mirror(mirror, helm, cache):
    def add(resource, content, kind):
        def respond(request, content, _over):
            request.send_response(200)
            request.send_header("Content-Type", kind)
            request.send_header("Content-Length", str(len(content)))
            request.send_header("Docker-Content-Digest", f"sha256:{sha256(content)}")
            request.end_headers()
            request.wfile.write(content if request.command == "GET" else b"")

        for reference in (f"sha256:{sha256(content)}", "1.0.0"):
            path = f"v2/charts/shop/{resource}/{reference}?ns={UPSTREAM}"
            mirror.files[path], mirror.misbehaving[path] = content, respond
        return {"mediaType": kind, "size": len(content), "digest": f"sha256:{sha256(content)}"}

    config = add("blobs", b'{"name": "shop", "version": "1.0.0"}', "application/vnd.cncf.helm.config.v1+json")
    layer = add("blobs", CHART, "application/vnd.cncf.helm.chart.content.v1.tar+gzip")
    add("manifests", json.dumps({"schemaVersion": 2, "config": config, "layers": [layer]}).encode(), OCI_MANIFEST)
    mirrored = cluster(containerd={"registries": {UPSTREAM: {"mirrors": [mirror.address]}}})
    wanted = Chart(chart=f"oci://{UPSTREAM}/charts/shop", version="1.0.0")
    assert fetch_chart(wanted, mirrored, helm, cache).path.read_bytes() == CHART


def test_a_manifest_comes_from_the_file_mirror(mirror, cache):
    mirror.files[f"{UPSTREAM}/shop.yaml"] = content = b"kind: List"
    source = ManifestSource(url=f"https://{UPSTREAM}/shop.yaml", sha256=sha256(content))
    found = fetch_manifest("shop", source, cluster(artifacts={"mirror": mirror.address}), cache)
    assert found.path.read_bytes() == content


@pytest.mark.parametrize("tools", [["curl"], ["mktemp", "timeout", "cat", "rm"]], ids=["curl", "apt-helper"])
def test_a_host_tells_whether_it_can_pull(registry, mirror, tmp_path, tools):
    for tool in ("grep", *tools):
        (tmp_path / tool).symlink_to(shutil.which(tool))
    mirror.files = dict.fromkeys(("portal/manifests/1", "blocked/manifests/1"), b"<html>")
    mirror.misbehaving["blocked/manifests/1"] = redirecting(f"http://{UPSTREAM}/")
    url = f"http://{registry.host}/v2/app/manifests/1?ns=registry.example"
    with replace(registry, login="robot:secret", scheme="Bearer", port=0).serving() as private:
        expected = {
            ManifestReachable(url): True,
            ManifestReachable(f"http://{private.host}/v2/app/manifests/1"): True,
            ManifestReachable(url, proxy=f"http://{UPSTREAM}"): False,
            ManifestReachable(f"http://{UPSTREAM}/v2/app/manifests/1"): False,
            **{ManifestReachable(f"{mirror.address}/{path}"): False for path in mirror.files},
        }
        output = shell(f"PATH={tmp_path}\n{ManifestReachable.script(list(expected))}").stdout
    assert ManifestReachable.parse(list(expected), output) == expected
