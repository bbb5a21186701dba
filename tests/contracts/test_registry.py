"""The cluster's own image registry: Docker's registry, Nginx and Syncthing, with the configuration that `up` writes."""

import base64
import hashlib
import http.client
import json
import os
import pwd
import shutil
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlencode

import pytest

from kbootstrap.components.control_plane.kube_apiserver import serving_spec
from kbootstrap.components.node.registries import CLIENT, CLIENT_NAME
from kbootstrap.components.registry import registry as component
from kbootstrap.components.registry import replication
from kbootstrap.model.cluster import Host, Role
from kbootstrap.pki import paths
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.steps.file import File
from tests.support.contracts import cached
from tests.support.debian_programs import unpacked
from tests.support.golden.contexts import cluster, ctx, pki
from tests.support.waiting import until

NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin:/sbin")
pytestmark = [pytest.mark.skipif(NGINX is None, reason="nginx is not installed"), pytest.mark.long]

NET = f"127.{os.getpid() >> 8 & 127 | 128}.{os.getpid() & 255}"
"""Each process has addresses of its own, so that ports can be the real ones."""
PORT = 5000
MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"


def basic(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


@dataclass(frozen=True)
class Registry:
    """The registry of one host."""

    address: str
    directory: Path
    login: str = basic("ci", "s3cret")

    def ask(self, method: str, path: str, body: bytes = b"", *, certificate: bool = False, **headers: str):
        """The status, headers and body of the response, with the `login` or a host's certificate."""
        trust = ssl.create_default_context(cafile=str(self.directory / "ca.crt"))
        if certificate:
            trust.load_cert_chain(self.directory / "client.crt", self.directory / "client.key")
        connection = http.client.HTTPSConnection(self.address, PORT, timeout=10, context=trust)
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        try:
            connection.request(method, path, body, ({} if certificate else {"Authorization": self.login}) | named)
            answer = connection.getresponse()
            return answer.status, answer.headers, answer.read()
        finally:
            connection.close()

    def push(self, name: str, tag: str, content: bytes) -> None:
        """An image of one layer."""
        manifest = {"schemaVersion": 2, "mediaType": MANIFEST, "layers": [self._blob(name, content)]}
        manifest["config"] = self._blob(name, b"{}")
        code, _, text = self.ask(
            "PUT", f"/v2/{name}/manifests/{tag}", json.dumps(manifest).encode(), Content_Type=MANIFEST
        )
        assert code == 201, text

    def _blob(self, name: str, content: bytes):
        code, headers, text = self.ask("POST", f"/v2/{name}/blobs/uploads/")
        assert code == 202, text
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
        place = f"{headers['Location']}{'&' if '?' in headers['Location'] else '?'}digest={digest}"
        assert place.startswith("/v2/"), "a client behind another name and port must find it"
        assert self.ask("PUT", place, content)[0] == 201
        return {"mediaType": "application/octet-stream", "size": len(content), "digest": digest}

    def has(self, name: str, tag: str, *, of: str = "") -> bool:
        """Whether a node can pull an image, possibly under the name of another registry."""
        query = f"?{urlencode({'ns': of})}" if of else ""  # as containerd writes it
        path = f"/v2/{name}/manifests/{tag}{query}"
        return self.ask("GET", path, certificate=True, Accept=MANIFEST)[0] == 200

    def digest(self, name: str, tag: str) -> str | None:
        return self.ask("HEAD", f"/v2/{name}/manifests/{tag}", Accept=MANIFEST)[1]["Docker-Content-Digest"]


@pytest.fixture(scope="module")
def registries() -> Iterator[tuple[Registry, Registry]]:
    """The registries of two control-plane hosts."""
    programs = _binary("registry", "docker-registry"), _binary("syncthing", "syncthing")
    roles = frozenset({Role.CONTROL_PLANE, Role.ETCD})
    members = tuple(Host(f"cp{number}", IPv4Address(f"{NET}.{number}"), roles) for number in (1, 2))
    settings = {"registry": {"users": {"ci": {"file": "/password"}}}}
    settings["kubelet"] = {"config": {"evictionHard": {"nodefs.available": "1G"}}}  # this machine's disk may be full
    with ExitStack() as stack:
        # Not pytest's own directory, which nginx's workers cannot access.
        at = Path(stack.enter_context(TemporaryDirectory()))
        at.chmod(0o755)
        yield tuple(_run(at / member.name, cluster(members, settings), member, programs, stack) for member in members)


def _binary(name: str, package: str) -> Path:
    """The pinned binary if it is cached, else Debian's, as in the bundles of earlier releases: a build is slow."""
    try:
        return cached.program(name)
    except pytest.skip.Exception:
        return unpacked(package) / "usr/bin" / package


def _run(at: Path, of, member: Host, programs: tuple[Path, Path], stack: ExitStack) -> Registry:
    here = replace(ctx(of, member.name), now=datetime.now(UTC))
    user = pwd.getpwuid(os.getuid()).pw_name
    places = {
        f"{paths.PKI}/apiserver.": f"{at}/server.",
        str(paths.CA_CERTIFICATE): f"{at}/ca.crt",
        str(replication.DISK_FULL_MARKER): f"{at}/full",
        str(replication.RUNTIME): f"{at}/syncthing",
        str(component.NGINX_RUNTIME): f"{at}/nginx",
        str(component.RUNTIME): f"{at}/run",
        str(component.DIRECTORY): f"{at}/config",
        str(replication.DATA): f"{at}/data",
        "user www-data;": f"user {user};",
        f"user={replication.USER}": f"user={user}",
    }
    for name in ("config/copies", "data/images", "run", "nginx", "syncthing"):
        (at / name).mkdir(parents=True)
    for step in component.registry(here):
        if isinstance(step, File):
            text = step.content.decode()
            for path, own in places.items():
                text = text.replace(path, own)
            directory = at / "config/copies" if step.path.is_relative_to(replication.DIRECTORY) else at / "config"
            (directory / step.path.name).write_text(text)
    ca = here.pki.kubernetes
    (at / "ca.crt").write_bytes(ca.certificate)
    for name, spec in {"server": serving_spec(here), "client": CertificateSpec(CLIENT_NAME, client=True)}.items():
        certificate, key = issue_certificate(ca, spec, here.now, 1)
        (at / f"{name}.crt").write_bytes(certificate)
        (at / f"{name}.key").write_bytes(key)
    subprocess.run(["bash", at / "config" / replication.PROGRAM.name, "prepare"], check=True)
    syncthing = [programs[1], "serve", f"--config={at}/syncthing", f"--data={at}/data/known"]
    for command in (
        [programs[0], "serve", at / "config/registry.yaml"],
        [NGINX, "-c", at / "config/nginx.conf", "-g", "daemon off;"],
        [*syncthing, "--no-browser"],
    ):
        log = stack.enter_context((at / f"{Path(command[0]).name}.log").open("w"))
        environment = {**os.environ, "HOME": str(at), "STNORESTART": "1", "STNOUPGRADE": "1", "STNODEFAULTFOLDER": "1"}
        environment["OTEL_TRACES_EXPORTER"] = "none"
        process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
        stack.callback(process.wait, 20)
        stack.callback(process.terminate)
    registry = Registry(str(member.address), at)
    until(lambda: _answers(registry))
    return registry


def _answers(registry: Registry) -> bool:
    try:
        return registry.ask("GET", "/v2/")[0] == 200
    except OSError:
        return False


def test_pushing_requires_a_login(registries) -> None:
    registry, _ = registries
    code, headers, text = registry.ask("GET", "/v2/", Authorization="")
    assert (code, headers["WWW-Authenticate"]) == (401, 'Basic realm="image registry"')
    assert json.loads(text)["errors"][0]["code"] == "UNAUTHORIZED"
    assert registry.ask("GET", "/v2/", Authorization=basic("ci", "guess"))[0] == 401
    assert registry.ask("GET", "/v2/", certificate=True)[0] == 200, "nodes pull"
    assert registry.ask("POST", "/v2/shop/blobs/uploads/", certificate=True)[0] == 401, "and do not push"


@pytest.mark.parametrize(
    "subject",
    [("kbootstrap:ada:1a2b3c4d", ()), ("ada", ("system:masters",)), (CLIENT_NAME, ("kbootstrap:kubeconfig:1a2b3c4d",))],
)
def test_the_certificate_of_a_kubeconfig_cannot_pull(registries, tmp_path: Path, subject) -> None:
    issued = issue_certificate(pki().kubernetes, CertificateSpec(*subject, client=True), datetime.now(UTC), 1)
    for name, content in zip(
        ("ca.crt", "client.crt", "client.key"), (pki().kubernetes.certificate, *issued), strict=True
    ):
        (tmp_path / name).write_bytes(content)
    user = replace(registries[0], directory=tmp_path)
    assert [user.ask(method, "/v2/", certificate=True)[0] for method in ("GET", "HEAD")] == [401, 401]


def test_during_cleanup_images_can_be_pulled_but_not_pushed(registries) -> None:
    registry, _ = registries
    registry.push("before", "1", b"there")
    closed = registry.directory / "nginx" / component.READ_ONLY_MARKER.name
    closed.touch()
    try:
        assert registry.has("before", "1")
        code, _, text = registry.ask("POST", "/v2/after/blobs/uploads/")
        assert (code, json.loads(text)["errors"][0]["code"]) == (503, "UNAVAILABLE")
    finally:
        closed.unlink()
    registry.push("after", "1", b"there")


@pytest.mark.parametrize("limit", ["reserve=101 reserve_unit=%", "reserve=1000000"])
def test_pushes_leave_disk_space_for_etcd(registries, limit) -> None:
    registry, _ = registries
    program = registry.directory / "config" / replication.PROGRAM.name
    crowded = registry.directory / "config/crowded"
    crowded.write_text(program.read_text().replace('"$0.env"', f"{program}.env; {limit}"))
    with subprocess.Popen(["bash", crowded, "watch-room"]) as watching:
        until((registry.directory / "full").exists)
        code, _, text = registry.ask("POST", "/v2/large/blobs/uploads/")
        watching.terminate()
    assert (code, json.loads(text)["errors"][0]["code"]) == (507, "DENIED")
    assert registry.ask("GET", "/v2/")[0] == 200
    with subprocess.Popen(["bash", program, "watch-room"]) as watching:
        until(lambda: not (registry.directory / "full").exists())
        watching.terminate()
    registry.push("large", "1", b"there is room")


def test_an_image_is_found_by_its_own_name_and_by_that_of_its_registry(registries) -> None:
    registry, _ = registries
    registry.push("shop/web", "1", b"the shop")
    registry.push("docker.io/library/busybox", "1", b"busybox")
    registry.push("registry.example.com_5000/tool", "1", b"a tool")
    assert registry.has("shop/web", "1")
    assert registry.has("shop/web", "1", of=f"{registry.address}:{PORT}")
    assert not registry.has("shop/web", "1", of="docker.io")
    assert registry.has("library/busybox", "1", of="docker.io")
    assert not registry.has("library/busybox", "1")
    assert registry.has("tool", "1", of="registry.example.com:5000")


@pytest.mark.parametrize(
    "repository",
    [
        "registry.k8s.io/pause",
        "ghcr.io/traefik/traefik",
        "quay.io/cilium/operator-generic",
        "registry%2Ek8s.io/pause",
        "shop/../registry.k8s.io//pause",
    ],
)
def test_users_cannot_push_the_images_that_kbootstrap_runs(registries, repository: str) -> None:
    for method, path in (("POST", "blobs/uploads/"), ("PUT", "manifests/1")):
        code, _, text = registries[0].ask(method, f"/v2/{repository}/{path}")
        assert (code, json.loads(text)["errors"][0]["code"]) == (403, "DENIED")


def test_kbootstrap_pushes_its_images_and_users_can_delete_them(registries) -> None:
    registry, name = registries[0], "quay.io/jetstack/cert-manager-webhook"
    replace(registry, login=basic(component.OWN_USER, component.own_password(pki()))).push(name, "1", b"bundled")
    assert registry.has("jetstack/cert-manager-webhook", "1", of="quay.io")
    assert registry.ask("DELETE", f"/v2/{name}/manifests/{registry.digest(name, '1')}")[0] == 202
    for user, code in ((component.OWN_USER, 401), (component.OWN_USER.title(), 403)):
        assert registry.ask("POST", f"/v2/{name}/blobs/uploads/", Authorization=basic(user, "s3cret"))[0] == code
    registry.push("registry.k8s.io/pause-of-ours", "1", b"another repository")


def test_a_push_cannot_name_a_registry_in_its_query(registries) -> None:
    code, headers, _ = registries[0].ask("POST", "/v2/pause/blobs/uploads/?ns=registry.k8s.io")
    assert (code, headers["Location"].partition("/blobs/")[0]) == (202, "/v2/pause")


def test_images_are_replicated_to_other_hosts(registries) -> None:
    """Moved and deleted tags are replicated too."""
    first, second = registries
    first.push("copied", "latest", b"one")
    until(lambda: second.has("copied", "latest"), seconds=30)
    before = second.digest("copied", "latest")
    first.push("copied", "latest", b"two")
    until(lambda: second.digest("copied", "latest") not in (before, None))
    assert second.ask("DELETE", f"/v2/copied/manifests/{second.digest('copied', 'latest')}")[0] == 202
    until(lambda: not first.has("copied", "latest"))


def test_a_returning_host_syncs_before_it_serves_clients(registries) -> None:
    first, _ = registries
    program = first.directory / "config" / replication.PROGRAM.name
    until(lambda: subprocess.run(["bash", program, "in-step"], check=False).returncode == 0)
    subprocess.run(["bash", program, "catch-up"], check=True, timeout=10)
    peerless = first.directory / "config/alone"
    peerless.write_text(program.read_text().replace("in-step() {", "in-step() { return 1;"))
    peerless.with_suffix(".env").symlink_to(f"{program}.env")
    late = subprocess.run(["timeout", "3", "bash", peerless, "catch-up"], check=False)
    assert late.returncode == 124, "others are there, and have more"


def test_hosts_without_a_connection_are_named(registries) -> None:
    first, _ = registries
    connected = ["bash", first.directory / "config" / replication.PROGRAM.name, "connected"]
    until(lambda: subprocess.run([*connected, "cp2"], check=False).returncode == 0)
    failed = subprocess.run([*connected, "cp2", "cp3"], capture_output=True, text=True, check=False)
    assert (failed.returncode, failed.stdout) == (1, "the registry's images are not replicated to: cp3\n")


def test_the_node_certificate_is_where_containerd_expects_it() -> None:
    assert [path.name for path in CLIENT] == ["registry-client.crt", "registry-client.key"]
