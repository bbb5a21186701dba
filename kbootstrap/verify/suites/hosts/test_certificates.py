"""Certificates: signed by the right CA, not about to expire, and with the required names and usages.

Only public data is read, so a failing test cannot reveal a private key.
"""

from datetime import datetime, timedelta

from testinfra.host import Host as Remote

from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import CertificateInfo, days_left, issued_by, parse_certificate
from kbootstrap.pki.kubeconfig import parse_credentials
from kbootstrap.shell import sh
from kbootstrap.verify.layout import CertificateFile

CLOCK_SKEW = timedelta(minutes=5)
"""Tolerance for a certificate that was just issued by a machine whose clock is ahead."""

CA_DAYS = 90
"""The minimum days left for a CA: replacing one takes planning, not just a command."""


def test_certificate(host: Remote, certificate: CertificateFile, now: datetime, minimum_days: int) -> None:
    """The certificate is valid."""
    pem = host.file(certificate.path).content
    _check_valid(pem, host.file(certificate.ca).content, certificate.ca, now, minimum_days)
    _check_attributes(parse_certificate(pem), certificate)


def test_kubeconfig(host: Remote, kubeconfig: CertificateFile, now: datetime, minimum_days: int) -> None:
    """The kubeconfig has a valid certificate and trusts the cluster's CA."""
    public = host.check_output(
        sh(t"grep --extended-regexp '^ +(server|certificate-authority-data|client-certificate-data):' %s"),
        kubeconfig.path,
    )
    credentials = parse_credentials(public.encode())
    ca = host.file(kubeconfig.ca).content
    same = credentials.ca.strip() == ca.strip()
    assert same, f"{kubeconfig.path} trusts a CA other than {kubeconfig.ca}"
    _check_valid(credentials.certificate, ca, kubeconfig.ca, now, minimum_days)
    _check_attributes(parse_certificate(credentials.certificate), kubeconfig)


def test_authority(host: Remote, ca: str, now: datetime) -> None:
    """The CA is not about to expire."""
    left = days_left(parse_certificate(host.file(ca).content).not_after, now)
    assert left >= CA_DAYS, f"the CA {ca} expires soon (days left)"


def _check_valid(pem: bytes, ca: bytes, ca_path: str, now: datetime, minimum_days: int) -> None:
    facts = parse_certificate(pem)
    assert facts.not_before <= now + CLOCK_SKEW, "the certificate is not valid yet"
    assert days_left(facts.not_after, now) >= minimum_days, (
        "the certificate expires soon (days left); `kbootstrap up` renews it"
    )
    assert issued_by(pem, CA(ca, b"")), f"the certificate is not signed by {ca_path} but by {facts.issuer}"


def _check_attributes(facts: CertificateInfo, wanted: CertificateFile) -> None:
    spec = facts.spec
    assert (spec.common_name, spec.organizations) == (wanted.common_name, wanted.organizations), "wrong subject"
    missing = {*wanted.names, *wanted.addresses} - {*spec.names, *spec.addresses}
    assert missing == set(), "the certificate lacks these names and addresses"
    usages = {usage for usage in ("server", "client") if getattr(spec, usage)}
    expected = {usage for usage in ("server", "client") if getattr(wanted, usage)}
    assert usages == expected, "wrong key usages"
