"""Issued certificates, verified with OpenSSL."""

import subprocess
from datetime import UTC, datetime, timedelta
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput, PkiUnusable
from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import parse_certificate, reissue_reasons
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.keys import public_key_of
from kbootstrap.pki.spec import CertificateSpec
from tests.support.cost import at_most_calls

NOW = datetime.now(UTC).replace(microsecond=0)
PKI = create_pki("demo", NOW, 3650)
SERVER = CertificateSpec(
    "kube-apiserver",
    ("team",),
    ("kubernetes", "kubernetes.default.svc"),
    (IPv4Address("10.96.0.1"), IPv4Address("198.18.0.11")),
    server=True,
)
CLIENT = CertificateSpec("admin", ("system:masters",), client=True)


def openssl(*arguments: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(["openssl", *arguments], input=stdin, capture_output=True, check=False)


def verify(directory: Path, ca: CA, certificate: bytes, *options: str) -> bool:
    (directory / "ca.crt").write_bytes(ca.certificate)
    (directory / "leaf.crt").write_bytes(certificate)
    arguments = ("-x509_strict", *options, "-CAfile", str(directory / "ca.crt"), str(directory / "leaf.crt"))
    return openssl("verify", *arguments).returncode == 0


def test_openssl_verifies_purpose_name_and_address(tmp_path: Path) -> None:
    server, _ = issue_certificate(PKI.kubernetes, SERVER, NOW, 365)
    client, _ = issue_certificate(PKI.kubernetes, CLIENT, NOW, 365)
    assert verify(tmp_path, PKI.kubernetes, server, "-purpose", "sslserver", "-verify_hostname", "kubernetes")
    assert verify(tmp_path, PKI.kubernetes, server, "-verify_ip", "198.18.0.11")
    assert verify(tmp_path, PKI.kubernetes, client, "-purpose", "sslclient")
    assert not verify(tmp_path, PKI.kubernetes, server, "-purpose", "sslclient")
    assert not verify(tmp_path, PKI.kubernetes, client, "-purpose", "sslserver")
    assert not verify(tmp_path, PKI.kubernetes, server, "-verify_hostname", "other")
    assert not verify(tmp_path, PKI.etcd, server)


def test_openssl_reads_the_text() -> None:
    certificate, key = issue_certificate(PKI.kubernetes, SERVER, NOW, 365)
    text = openssl("x509", "-noout", "-text", stdin=certificate).stdout.decode()
    assert "Issuer: O=demo, CN=kubernetes-ca" in text.replace(" = ", "=")  # OpenSSL 3.0 adds spaces
    assert "Subject: O=team, CN=kube-apiserver" in text.replace(" = ", "=")
    assert "DNS:kubernetes, DNS:kubernetes.default.svc, IP Address:10.96.0.1, IP Address:198.18.0.11" in text
    assert "CA:FALSE" in text
    assert "Authority Key Identifier" in text
    assert "Subject Key Identifier" in text
    assert "TLS Web Server Authentication" in text
    assert "TLS Web Client Authentication" not in text
    assert "prime256v1" in text
    assert openssl("pkey", "-pubout", stdin=key).stdout == public_key_of(key)


def test_cas_are_valid_roots(tmp_path: Path) -> None:
    for ca, name in ((PKI.kubernetes, "kubernetes-ca"), (PKI.etcd, "etcd-ca")):
        assert verify(tmp_path, ca, ca.certificate)
        text = openssl("x509", "-noout", "-text", stdin=ca.certificate).stdout.decode()
        assert f"Subject: O=demo, CN={name}" in text.replace(" = ", "=")
        assert "CA:TRUE" in text
        assert "Certificate Sign, CRL Sign" in text


def test_old_rsa_ca_signs_too(tmp_path: Path) -> None:
    openssl(
        *("req", "-x509", "-newkey", "rsa:2048", "-noenc", "-subj", "/CN=kubernetes", "-days", "100"),
        *("-addext", "keyUsage=critical,keyCertSign"),
        *("-keyout", str(tmp_path / "rsa.key"), "-out", str(tmp_path / "rsa.crt")),
    )
    ca = CA((tmp_path / "rsa.crt").read_bytes(), (tmp_path / "rsa.key").read_bytes())
    certificate, key = issue_certificate(ca, SERVER, NOW, 50)
    assert verify(tmp_path, ca, certificate, "-purpose", "sslserver")
    assert reissue_reasons(SERVER, certificate, key, ca, NOW, timedelta(days=10)) == ()


def test_validity_is_bounded_by_the_ca() -> None:
    ca = create_ca("short", "demo", NOW, 10)
    info = parse_certificate(issue_certificate(ca, SERVER, NOW, 365)[0])
    assert info.not_after == NOW + timedelta(days=10)
    assert info.not_before < NOW
    with pytest.raises(PkiUnusable, match="expired"):
        issue_certificate(ca, SERVER, NOW + timedelta(days=10), 365)


def test_serials_differ_and_certificates_are_backdated() -> None:
    first, second = (issue_certificate(PKI.etcd, SERVER, NOW, 1)[0] for _ in range(2))
    serials = {openssl("x509", "-noout", "-serial", stdin=pem).stdout for pem in (first, second)}
    assert len(serials) == 2
    assert reissue_reasons(SERVER, first, b"", PKI.etcd, NOW - timedelta(minutes=4), timedelta()) == (
        "there is no key",
    )


def test_a_certificate_without_alternative_names_is_read() -> None:
    """Since version 51, cryptography rejects an empty list of names."""
    assert parse_certificate(issue_certificate(PKI.kubernetes, CLIENT, NOW, 1)[0]).spec == CLIENT


@pytest.mark.parametrize("spec", [CertificateSpec("x" * 65), CertificateSpec("x", names=("bücher.example",))])
def test_impossible_names_are_input_errors(spec: CertificateSpec) -> None:
    with pytest.raises(InvalidInput):
        issue_certificate(PKI.kubernetes, spec, NOW, 1)


def test_secrets_do_not_show() -> None:
    assert b"PRIVATE KEY" not in repr(PKI).encode()
    assert PKI.encryption.providers("secrets")[0].secret not in repr(PKI)


def test_issuing_a_certificate_is_cheap() -> None:
    issue = partial(issue_certificate, PKI.kubernetes, SERVER, NOW, 365)
    issue()
    with at_most_calls(1_500):
        issue()


def test_checking_a_certificate_is_cheap() -> None:
    certificate, key = issue_certificate(PKI.kubernetes, SERVER, NOW, 365)

    def check() -> None:
        assert not reissue_reasons(SERVER, certificate, key, PKI.kubernetes, NOW, timedelta(days=60))

    check()
    with at_most_calls(300):
        check()
