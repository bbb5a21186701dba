"""Required claims with a real apiserver, and an issuer that only publishes its key."""

import base64
import json
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import IPv4Address
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256

from kbootstrap.components.control_plane.apiserver_config import authentication_config
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.contracts.apiserver import running_apiserver
from tests.support.golden.contexts import ctx
from tests.support.inventories import BASE, InventoryLoader
from tests.support.waiting import until

REQUIRED = """{email_verified: true, ver: 2.0, level: 12345678, 'https://a.example/"ok"': False, hd: a.example}"""
GOOD = {"email_verified": True, "ver": "2.0", "level": 12345678, 'https://a.example/"ok"': False, "hd": "a.example"}

Accepts = Callable[[dict[str, object]], bool]


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


@contextmanager
def issuer(directory: Path, key: rsa.RSAPublicKey) -> Iterator[str]:
    """Serve one document that is both the discovery document and the JWKS. Write the CA to `ca`, and yield the URL."""
    jwk = {"kty": "RSA", "e": "AQAB", "n": encoded(key.public_numbers().n.to_bytes(key.key_size // 8))}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"issuer": url, "jwks_uri": url, "keys": [jwk]}).encode())

    ca = create_pki("issuer", now := datetime.now(UTC), 10).kubernetes
    spec = CertificateSpec("issuer", addresses=(IPv4Address("127.0.0.1"),), server=True)
    (directory / "ca").write_bytes(ca.certificate)
    (directory / "issuer.pem").write_bytes(b"".join(issue_certificate(ca, spec, now, 1)))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "issuer.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        url = f"https://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield url
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def accepts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Accepts]:
    directory, key = tmp_path_factory.mktemp("oidc"), rsa.generate_private_key(65537, 2048)
    with issuer(directory, key.public_key()) as url:
        keys = f"url: '{url}', client_id: k, ca_file: ca, username_claim: sub, required_claims: {REQUIRED}"
        cluster = InventoryLoader(directory).load(f"{BASE}authentication: {{issuers: {{a: {{{keys}}}}}}}")
        config = directory / "authentication.yaml"
        config.write_bytes(authentication_config(ctx(cluster, "cp1"), {"a": (directory / "ca").read_bytes()}))
        with running_apiserver(directory, {"authentication-config": config}) as apiserver:

            def review(claims: dict[str, object]) -> bool:
                body = {"iss": url, "aud": "k", "sub": "grace", "exp": int(time.time()) + 600, **claims}
                signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256"}, body))
                token = f"{signed}.{encoded(key.sign(signed.encode(), padding.PKCS1v15(), SHA256()))}"
                answer = apiserver.ask("/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": token}})
                return bool(answer["status"].get("authenticated"))

            until(lambda: review(GOOD), 60)  # the apiserver initializes issuers in the background
            yield review


@pytest.mark.parametrize("claims", [{"email_verified": "true"}, {"ver": 2}, {"level": "12345678"}])
def test_a_boolean_or_number_matches_in_either_type(accepts: Accepts, claims: dict[str, object]) -> None:
    assert accepts(GOOD | claims)


@pytest.mark.parametrize(
    "claims",
    [
        *({"email_verified": value} for value in (False, "false", 1, None, [True])),
        {"ver": "2"},
        {"level": 12345679},
        {"hd": "b.example"},
    ],
)
def test_another_value_is_refused(accepts: Accepts, claims: dict[str, object]) -> None:
    assert not accepts(GOOD | claims)


@pytest.mark.parametrize("missing", GOOD)
def test_a_token_without_the_claim_is_refused(accepts: Accepts, missing: str) -> None:
    assert not accepts({name: value for name, value in GOOD.items() if name != missing})
