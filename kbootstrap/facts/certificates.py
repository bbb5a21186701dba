"""The certificates of a host, wherever its daemons find them, and which of them expires first."""

import base64
import binascii
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from pathlib import PurePosixPath

from kbootstrap.facts.fact import Single
from kbootstrap.pki.certificate import CertificateFacts, days_left, inspect_all

APPLICATIONS_FOLDER = "/etc/kbootstrap/edge"
"""Certificates that are not ours to issue."""
CERTIFICATE_FOLDERS = ("/etc/kubernetes", "/etc/etcd", "/var/lib/kubelet/pki", APPLICATIONS_FOLDER)

_PRINT_CERTIFICATES = r"""
FNR == 1 { print "file " FILENAME; inside = 0 }
/-----BEGIN / { inside = /-----BEGIN CERTIFICATE-----/ }
inside { print }
/-----END / { inside = 0 }
/^ *client-certificate-data: / { gsub(/"/, "", $2); print "data " $2 }
"""
"""awk: prints certificates and the names of their files, and no other line of them: keys stay on the host."""


@dataclass(frozen=True, slots=True)
class CertificateFile:
    """What a file has of certificates, PEM; of a kubeconfig its client's. Empty where there is none."""

    path: PurePosixPath
    pem: bytes


@dataclass(frozen=True, slots=True)
class CertificateFiles(Single[tuple[CertificateFile, ...]]):
    """Every file under `folders` that may have certificates, kubeconfigs included."""

    folders: tuple[str, ...] = CERTIFICATE_FOLDERS

    @property
    def command(self) -> str:
        """What kubelet has rotated away (its dated files) is left out: only its `-current` link is in use."""
        return (
            f"find -L {' '.join(map(shlex.quote, self.folders))} -type f"
            r" \( -name '*.crt' -o -name '*.pem' -o -name '*.conf' -o -name '*kubeconfig' \)"
            " ! -name 'kubelet-*-20[0-9][0-9]-*'"
            f" -exec awk {shlex.quote(_PRINT_CERTIFICATES)} {{}} +"
        )

    def value(self, output: bytes) -> tuple[CertificateFile, ...]:
        return tuple(sorted(_files(output), key=lambda file: file.path))


def _files(output: bytes) -> Iterator[CertificateFile]:
    """What the awk program printed, by file."""
    for part in re.split(rb"^file ", output, flags=re.MULTILINE)[1:]:
        name, *lines = part.splitlines()
        plain = [line for line in lines if line and not line.startswith(b"data ")]
        embedded = [_decoded(line.removeprefix(b"data ")) for line in lines if line.startswith(b"data ")]
        yield CertificateFile(PurePosixPath(name.decode(errors="replace")), b"\n".join([*plain, *embedded]))


def _decoded(text: bytes) -> bytes:
    try:
        return base64.b64decode(text)
    except binascii.Error:
        return text


@dataclass(frozen=True, slots=True)
class Expiry:
    """When a certificate of a host expires."""

    path: PurePosixPath
    subject: str
    not_after: datetime
    not_before: datetime

    def days_left(self, now: datetime) -> int:
        """Whole days; negative when it has expired."""
        return days_left(self.not_after, now)


def by_expiry(files: tuple[CertificateFile, ...]) -> list[Expiry]:
    """All certificates that can be read, the first to expire first. A CA comes before what expires with it."""

    def order(file: CertificateFile, said: CertificateFacts) -> tuple[datetime, bool, PurePosixPath]:
        return said.not_after, not (said.subject == said.issuer and file.path.suffix == ".crt"), file.path

    known = sorted(((file, said) for file in files for said in inspect_all(file.pem)), key=lambda one: order(*one))
    return [Expiry(file.path, said.subject, said.not_after, said.not_before) for file, said in known]
