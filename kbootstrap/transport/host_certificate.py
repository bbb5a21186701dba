"""SSH host certificates, signed by a CA listed in known_hosts."""

import base64
import time
from dataclasses import dataclass

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    SSHCertificate,
    SSHCertificateType,
    load_ssh_public_identity,
)

SUFFIX = "-cert-v01@openssh.com"
"""Suffix of SSH certificate key types."""


@dataclass(frozen=True, slots=True)
class HostCertificate:
    """A parsed host certificate and its wire encoding."""

    content: SSHCertificate
    blob: bytes

    @property
    def ca(self) -> bytes:
        """The public key of the signing CA, in wire format."""
        text = self.content.signature_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
        return base64.b64decode(text.split()[1])

    @property
    def principals(self) -> tuple[str, ...]:
        """The certificate's principals, which may contain wildcards."""
        return tuple(name.decode(errors="replace") for name in self.content.valid_principals)

    def problem(self) -> str | None:
        """Return why the certificate is invalid for any host, or None. Mirrors OpenSSH's sshkey_cert_check_host."""
        now = time.time()
        if self.content.type is not SSHCertificateType.HOST:
            return "is a user certificate"
        if now < self.content.valid_after:
            return "is not valid yet"
        if now >= self.content.valid_before:
            return "has expired"
        if self.content.critical_options:
            return "has unsupported critical options"
        return None if self._is_signed() else "has an invalid signature"

    def _is_signed(self) -> bool:
        signer = self.content.signature_key()
        if isinstance(signer, RSAPublicKey):  # reject SHA-1; the algorithm name precedes the length and signature
            before = self.blob[: -4 - (signer.key_size + 7) // 8]
            if not before.endswith((b"rsa-sha2-256", b"rsa-sha2-512")):
                return False
        try:
            self.content.verify_cert_signature()
        except InvalidSignature:
            return False
        return True


def read_certificate(blob: bytes) -> HostCertificate | None:
    """Parse a certificate in wire format. Return None for anything else."""
    kind = blob[4 : 4 + int.from_bytes(blob[:4])]
    try:
        content = load_ssh_public_identity(kind + b" " + base64.b64encode(blob))
    except ValueError, UnsupportedAlgorithm:
        return None
    return HostCertificate(content, blob) if isinstance(content, SSHCertificate) else None
