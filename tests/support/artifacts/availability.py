"""Stand-ins for the servers that publish artifacts."""

import os
import ssl
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.artifacts.gateway import Gateway, gateway
from tests.support.artifacts.publisher import KUBERNETES, Publisher, publishing

HOSTS = ("dl.k8s.io", "github.com", "api.github.com", "ghcr.io", "registry-1.docker.io", "auth.docker.io")
KUBELET, FILE = ArtifactRef("kubelet", "1.36.4"), f"{KUBERNETES}/kubelet"


@pytest.fixture
def certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A trusted certificate for the real names, with its key."""
    now = datetime.now(UTC)
    ca = create_ca("Example CA", "example", now, 30)
    (tmp_path / "ca.pem").write_bytes(ca.certificate)
    (tmp_path / "tls.pem").write_bytes(
        b"".join(issue_certificate(ca, CertificateSpec("all", names=HOSTS, server=True), now, 1))
    )
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    return tmp_path / "tls.pem"


@pytest.fixture
def upstream(certificate: Path) -> Iterator[Publisher]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    with publishing(context) as opened:
        opened.publish(FILE, b"kubelet")
        yield opened


@pytest.fixture(autouse=True)
def proxy(upstream: Publisher, monkeypatch: pytest.MonkeyPatch) -> Iterator[Gateway]:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with gateway(upstream.address) as opened:
        monkeypatch.setenv("HTTPS_PROXY", opened.address)
        yield opened
