import hashlib
import os
import ssl
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from kbootstrap.artifacts import release as release_module
from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.http.client import HttpClient, matches_no_proxy
from kbootstrap.artifacts.http.failures import Unavailable
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Event
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.artifacts.gateway import Gateway, gateway
from tests.support.artifacts.publisher import KUBERNETES, Publisher, publishing, redirecting

KUBELET = ArtifactRef("kubelet", "1.36.4")
STORE = "release-assets.githubusercontent.com"
LOGIN = "robot:Unmistakable/@%"
IN_ADDRESS = "robot:Unmistakable%2F%40%25"


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(release_module, "load_digests", dict)
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, ssl.SSLContext]:
    """A private CA's file, and the TLS setup for a server that poses as dl.k8s.io and others."""
    directory, now = tmp_path_factory.mktemp("tls"), datetime.now(UTC)
    private = create_ca("Example CA", "example", now, 30)
    pem = b"".join(
        issue_certificate(private, CertificateSpec("places", names=("dl.k8s.io", STORE), server=True), now, 1)
    )
    (directory / "server.pem").write_bytes(pem)
    (directory / "ca.pem").write_bytes(private.certificate)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.pem")
    return directory / "ca.pem", context


@pytest.fixture
def internet(ca: tuple[Path, ssl.SSLContext], monkeypatch: pytest.MonkeyPatch) -> Iterator[Publisher]:
    """The real hostnames with trusted certificates, reachable only through a proxy."""
    monkeypatch.setenv("SSL_CERT_FILE", str(ca[0]))
    with publishing(ca[1]) as opened:
        opened.publish(f"{KUBERNETES}/kubelet", b"kubelet")
        yield opened


@pytest.fixture
def proxy(internet: Publisher) -> Iterator[Gateway]:
    with gateway(internet.address) as opened:
        yield opened


@pytest.fixture
def direct(settings: SourceSettings) -> SourceSettings:
    return replace(settings, mirror=None)


def test_the_configured_proxy_is_used(proxy: Gateway, direct: SourceSettings, cache: Cache) -> None:
    proxy.login = LOGIN
    settings = replace(direct, proxy=proxy.address.replace("//", f"//{IN_ADDRESS}@"))
    assert get_artifacts([KUBELET], settings, cache)[KUBELET].path.read_bytes() == b"kubelet"
    assert set(proxy.requests) == {"dl.k8s.io"}
    assert "Unmistakable" not in repr(settings)


def test_the_environments_proxy_is_used(
    proxy: Gateway, direct: SourceSettings, cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("https_proxy", proxy.address.removeprefix("http://"))
    assert KUBELET in get_artifacts([KUBELET], direct, cache)


def test_a_proxy_authentication_error_is_not_retried(proxy: Gateway, direct: SourceSettings, cache: Cache) -> None:
    proxy.login = LOGIN
    with pytest.raises(Unavailable, match=r"the proxy 127\.0\.0\.1:\d+ did not connect to dl.k8s.io: 407") as caught:
        get_artifacts([KUBELET], replace(direct, proxy=proxy.address.replace("//", "//robot:Wrong@")), cache)
    assert "USER:PASSWORD" in str(caught.value.hint)
    assert "Wrong" not in f"{caught.value} {caught.value.hint}"
    assert proxy.requests == ["dl.k8s.io"]


def test_the_host_that_a_proxy_refuses_matches_no_proxy(
    internet: Publisher, proxy: Gateway, direct: SourceSettings, cache: Cache
) -> None:
    internet.misbehaving[f"{KUBERNETES}/kubelet"] = redirecting(f"https://{STORE}/1?signature=long")
    proxy.refused = {STORE}
    with pytest.raises(Unavailable, match=f"did not connect to {STORE}: 403"):
        get_artifacts([KUBELET], replace(direct, proxy=proxy.address), cache)


def test_an_untrusted_ca_is_not_retried(
    proxy: Gateway, direct: SourceSettings, cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("SSL_CERT_FILE")
    with pytest.raises(Unavailable, match=r"the certificate of dl\.k8s\.io is not trusted") as caught:
        get_artifacts([KUBELET], replace(direct, proxy=proxy.address), cache)
    assert "SSL_CERT_FILE" in str(caught.value.hint)
    assert proxy.requests == ["dl.k8s.io"]


@pytest.mark.parametrize("address", ["socks5://127.0.0.1:1", "http://robot:Unmis/takable@127.0.0.1:1", "http://"])
def test_a_proxy_that_cannot_be_used(address: str, direct: SourceSettings, cache: Cache) -> None:
    with pytest.raises(Unavailable, match="the proxy's URL is not valid") as caught:
        get_artifacts([KUBELET], replace(direct, proxy=address), cache)
    assert "takable" not in str(caught.value)


@pytest.mark.parametrize(
    ("entries", "named"),
    [
        ("example.com", True),
        (" .Example.com", True),
        ("*.example.com", True),
        ("a.files.example.com", False),
        ("les.example.com", False),
        ("", False),
        ("files.example.com:8443", True),
        ("files.example.com:1", False),
        ("*", True),
        ("10.0.0.0/8", False),
    ],
)
def test_hosts_that_need_no_proxy(entries: str, named: bool) -> None:
    assert matches_no_proxy("files.example.com:8443", entries.split(",")) == named


@pytest.mark.parametrize("host", ["10.1.2.3", "10.1.2.3:8080", "[fd00::1]:80"])
def test_addresses_that_need_no_proxy(host: str) -> None:
    assert matches_no_proxy(host, ["10.0.0.0/8", "fd00::/8"])
    assert not matches_no_proxy(host, ["192.168.0.0/16", "10.0.0.0/33"])


def test_loopback_bypasses_the_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", "http://proxy.example:3128")
    monkeypatch.setenv("no_proxy", "10.0.0.0/8")
    web = HttpClient()
    assert [web.proxy_for("http", host) for host in ("127.0.0.1:80", "localhost", "10.1.1.1")] == [None] * 3
    assert web.proxy_for("http", "files.example") == "http://proxy.example:3128"


def mirrored(publisher: Publisher) -> str:
    """The address of a mirror below a path."""
    publisher.publish(f"k8s/files/{KUBERNETES}/kubelet", b"kubelet")
    return f"{publisher.address}/k8s/files/"


def test_mirror_credentials_are_sent_only_to_the_mirror(
    publisher: Publisher, settings: SourceSettings, cache: Cache
) -> None:
    mirror = mirrored(publisher).replace("//", f"//{IN_ADDRESS}@")
    events: list[Event] = []
    with publishing() as other:
        other.publish("kubelet", b"kubelet")
        publisher.misbehaving[f"k8s/files/{KUBERNETES}/kubelet"] = redirecting(f"{other.address}/kubelet")
        assert KUBELET in get_artifacts([KUBELET], replace(settings, mirror=mirror), cache, events.append)
        assert other.logins == {None}
    assert publisher.logins == {"Basic cm9ib3Q6VW5taXN0YWthYmxlL0Al"}
    assert "Unmistakable" not in f"{events} {cache.contents()}"


def test_mirror_credentials_from_netrc(
    publisher: Publisher, settings: SourceSettings, cache: Cache, tmp_path: Path
) -> None:
    (tmp_path / ".netrc").write_text("machine 127.0.0.1 login robot password Unmistakable/@%\n")
    (tmp_path / ".netrc").chmod(0o600)
    assert KUBELET in get_artifacts([KUBELET], replace(settings, mirror=mirrored(publisher)), cache)
    assert publisher.logins == {"Basic cm9ib3Q6VW5taXN0YWthYmxlL0Al"}


def test_mirror_credentials_are_not_displayed(publisher: Publisher, settings: SourceSettings, cache: Cache) -> None:
    mirror = f"{publisher.address}/empty".replace("//", f"//{IN_ADDRESS}@")
    with pytest.raises(Unavailable, match="404") as caught:
        get_artifacts([KUBELET], replace(settings, mirror=mirror), cache)
    assert "Unmistakable" not in str(caught.value)


@pytest.mark.parametrize("mirror", ["files.example/k8s", "https://robot:Unmis/takable@files.example", "https:///k8s"])
def test_an_invalid_mirror_url(mirror: str, settings: SourceSettings, cache: Cache) -> None:
    with pytest.raises(InvalidInput, match="the mirror's URL is not valid") as caught:
        get_artifacts([KUBELET], replace(settings, mirror=mirror), cache)
    assert "takable" not in str(caught.value)


def test_a_directory_as_mirror(settings: SourceSettings, cache: Cache, tmp_path: Path) -> None:
    directory = tmp_path / "stick" / KUBERNETES
    directory.mkdir(parents=True)
    settings = replace(settings, mirror=f"file://{tmp_path}/stick")
    with pytest.raises(Unavailable, match=r"kubelet\.sha256: there is no such file"):
        get_artifacts([KUBELET], settings, cache)
    (directory / "kubelet").write_bytes(b"kubelet")
    (directory / "kubelet.sha256").write_text(hashlib.sha256(b"kubelet").hexdigest())
    assert get_artifacts([KUBELET], settings, cache)[KUBELET].path.read_bytes() == b"kubelet"


def test_an_invalid_hostname(settings: SourceSettings, cache: Cache) -> None:
    with pytest.raises(Unavailable, match=r"cannot fetch http://files\.\.example/"):
        get_artifacts([KUBELET], replace(settings, mirror="http://files..example"), cache)
