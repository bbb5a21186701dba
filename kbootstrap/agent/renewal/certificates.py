"""Reads, verifies and writes certificates, through openssl. Functions raise Failure or OSError."""

from __future__ import annotations

import os
import re
import ssl
from base64 import b64decode, b64encode
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from kbootstrap.agent.api import kubeconfig_field
from kbootstrap.agent.files import publish
from kbootstrap.agent.programs import TIMED_OUT, ProgramError, call
from kbootstrap.agent.system import Failure, read

PEM = re.compile(r"-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----\n?")
_EMBEDDED = "client-certificate-data"


class Certificate(NamedTuple):
    """A certificate that openssl has parsed. Times are Unix times."""

    encoded: str
    """Its DER form in base64, as offers have it."""
    start: int
    end: int
    public_key: str
    names: str
    """Its subject, alternative names and usages."""

    @property
    def pem(self) -> str:
        return _pem(self.encoded)

    @property
    def identity(self) -> tuple[str, str]:
        """What a renewal keeps."""
        return self.public_key, self.names


def openssl(*arguments: object, stdin: str = "") -> str:
    """Run openssl without the system's CAs, on which it would spend most of its time."""
    return call(("openssl", *arguments), 120, [stdin.encode()], {"SSL_CERT_FILE": os.devnull})


def parse(encoded: str) -> Certificate:
    """Parse the base64 of a certificate."""
    encoded, fields = (
        "".join(encoded.split()),
        ("-dates", "-pubkey", "-subject", "-ext", "subjectAltName,extendedKeyUsage"),
    )
    start, end, rest = openssl("x509", "-noout", *fields, stdin=_pem(encoded)).split("\n", 2)
    public_key, _, names = rest.partition("subject=")
    seconds = [ssl.cert_time_to_seconds(line.partition("=")[2]) for line in (start, end)]
    return Certificate(encoded, seconds[0], seconds[1], public_key, names)


def first_certificate(text: str) -> Certificate:
    """Parse the first certificate in PEM, or the one that a kubeconfig embeds."""
    with suppress(ValueError):
        text = b64decode(kubeconfig_field(text, _EMBEDDED)).decode() or text
    if not (match := PEM.search(text)):
        raise Failure("there is no certificate")
    return parse(match[1])


def is_trusted(certificate: Certificate, ca: str | Path, at: int | None) -> bool:
    """Whether a CA of the file has signed it, and both are valid at a time, if that is given."""
    when = ("-no_check_time",) if at is None else ("-attime", at)
    try:
        openssl("verify", "-trusted", ca, "-partial_chain", *when, stdin=certificate.pem)
    except ProgramError as error:
        if error.code >= TIMED_OUT:
            raise
        return False
    return True


def replace_certificate(path: Path, certificate: Certificate) -> None:
    """Replace only the certificate, not a kubeconfig's key or a server's chain, with a file that has been read back."""
    old, stat, new = read(str(path)), path.stat(), path.with_name(f".{path.name}.kbootstrap")
    if embedded := kubeconfig_field(old, _EMBEDDED):
        text = old.replace(embedded, b64encode(certificate.pem.encode()).decode())
    else:
        text = PEM.sub(certificate.pem, old, count=1)
    try:
        new.write_text(text)
        os.chown(new, stat.st_uid, stat.st_gid)
        new.chmod(stat.st_mode)
        if new.read_text() != text or first_certificate(text) != certificate:
            raise Failure(f"{new} does not have the new certificate")
        publish(new, path)
    finally:
        new.unlink(missing_ok=True)


def _pem(encoded: str) -> str:
    return "\n".join(("-----BEGIN CERTIFICATE-----", *re.findall(".{1,64}", encoded), "-----END CERTIFICATE-----\n"))
