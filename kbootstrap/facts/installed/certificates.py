"""The certificates that a host's daemons use, and their expiry."""

import base64
import binascii
import re
from dataclasses import dataclass
from datetime import datetime
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.pki.certificate import CertificateInfo, days_left, parse_certificates
from kbootstrap.shell import Script, sh

APPLICATIONS_DIR = "/etc/kbootstrap/edge"
"""The directory of application certificates, which kbootstrap does not issue."""
CERTIFICATE_DIRS = ("/etc/kubernetes", "/etc/etcd", "/var/lib/kubelet/pki", APPLICATIONS_DIR)

PRINT_CERTIFICATES = r"""
/-----BEGIN / { inside = /-----BEGIN CERTIFICATE-----/ }
inside { print }
/-----END / { inside = 0 }
/^ *client-certificate-data: / { gsub(/"/, "", $2); print "data " $2 }
"""
"""awk rules that print only certificates, so that private keys stay on the host."""
_PRINT_FILES = f'FNR == 1 {{ print "file " FILENAME; inside = 0 }}{PRINT_CERTIFICATES}'


@dataclass(frozen=True, slots=True)
class CertificateFile:
    """The certificates in a file (PEM), or a kubeconfig's client certificate. Empty if there are none."""

    path: PurePosixPath
    pem: bytes


@dataclass(frozen=True, slots=True)
class CertificateFiles(CommandFact[tuple[CertificateFile, ...]]):
    """All files under `directories` that may contain certificates, including kubeconfigs."""

    directories: tuple[str, ...] = CERTIFICATE_DIRS

    @property
    def command(self) -> Script:
        """A command that prints the certificates, except the kubelet's dated files: it uses only the `-current` one."""
        return sh(
            t"find -L {self.directories} -type f"
            rt" \( -name '*.crt' -o -name '*.pem' -o -name '*.conf' -o -name '*kubeconfig' \)"
            t" ! -name 'kubelet-*-20[0-9][0-9]-*'"
            t" -exec awk {_PRINT_FILES} {{}} +"
        )

    def value(self, output: bytes) -> tuple[CertificateFile, ...]:
        return parse_printed_certificates(output)


def parse_printed_certificates(output: bytes) -> tuple[CertificateFile, ...]:
    """Parse the output of PRINT_CERTIFICATES, in which a line `file NAME` precedes each source."""
    files = []
    for part in re.split(rb"^file ", output, flags=re.MULTILINE)[1:]:
        name, *lines = part.splitlines()
        plain = [line for line in lines if line and not line.startswith(b"data ")]
        embedded = [_decode_base64(line.removeprefix(b"data ")) for line in lines if line.startswith(b"data ")]
        files.append(CertificateFile(PurePosixPath(name.decode(errors="replace")), b"\n".join([*plain, *embedded])))
    return tuple(sorted(files, key=lambda file: file.path))


def _decode_base64(text: bytes) -> bytes:
    try:
        return base64.b64decode(text)
    except binascii.Error:
        return text


@dataclass(frozen=True, slots=True)
class Expiry:
    """The validity period of a certificate on a host."""

    path: PurePosixPath
    subject: str
    not_after: datetime
    not_before: datetime

    def days_left(self, now: datetime) -> int:
        """Return the number of whole days until expiry; negative once expired."""
        return days_left(self.not_after, now)


def by_expiry(files: tuple[CertificateFile, ...]) -> list[Expiry]:
    """Return all readable certificates, sorted by expiry. A CA sorts before certificates that expire with it."""

    def order(file: CertificateFile, info: CertificateInfo) -> tuple[datetime, bool, PurePosixPath]:
        return info.not_after, not (info.subject == info.issuer and file.path.suffix == ".crt"), file.path

    known = sorted(
        ((file, info) for file in files for info in parse_certificates(file.pem)), key=lambda pair: order(*pair)
    )
    return [Expiry(file.path, info.subject, info.not_after, info.not_before) for file, info in known]
