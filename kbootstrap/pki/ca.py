"""Certificate authorities and the key material of a cluster."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from cryptography import x509

from kbootstrap.pki.encryption import Encryption
from kbootstrap.pki.keys import public_key_of, public_pem
from kbootstrap.pki.pem import certificates
from kbootstrap.pki.rotation_record import Key, RotationRecord

_CA_FIELDS = {Key.CA: "kubernetes", Key.ETCD_CA: "etcd", Key.FRONT_PROXY_CA: "front_proxy"}


@dataclass(frozen=True, slots=True)
class CA:
    """A certificate authority: its certificate and private key, PEM."""

    certificate: bytes
    """The CA certificate or a bundle. All certificates in a bundle are trusted; the one that matches the key signs."""
    key: bytes = field(repr=False)
    chain: bytes = field(default=b"", repr=False, compare=False)
    """What servers send after their own certificate, if the CA is an intermediate. It is never trusted."""

    @property
    def signer(self) -> x509.Certificate:
        """The latest-expiring certificate in the CA's bundle that matches its key. Raises ValueError if none does."""
        public = public_key_of(self.key)
        matching = [entry for entry in certificates(self.certificate) if public_pem(entry.public_key()) == public]
        if not matching:
            raise ValueError("the CA's private key matches none of the CA's certificates")
        return max(matching, key=lambda candidate: candidate.not_valid_after_utc)


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A key pair without a certificate, PEM."""

    public: bytes
    private: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class Pki:
    """A cluster's key material: three CAs, the service account signing key and the encryption-at-rest keys.

    All of it is stored on every control-plane host. Only the CA certificates are also stored elsewhere.
    """

    kubernetes: CA
    etcd: CA
    front_proxy: CA
    service_account: KeyPair
    encryption: Encryption
    loaded_encryption: Mapping[str, Encryption | None] = field(default_factory=dict, compare=False)
    """The EncryptionConfiguration that each host's apiserver runs or would start with; None for an unreachable host."""
    rotation: RotationRecord = field(default_factory=RotationRecord, compare=False)

    @property
    def cas(self) -> dict[Key, CA]:
        """The three CAs, by their names in `kbootstrap rotate`."""
        return {key: getattr(self, name) for key, name in _CA_FIELDS.items()}

    def with_cas(self, cas: Mapping[Key, CA]) -> Pki:
        """Return a copy with these CAs replaced."""
        fields: dict[str, Any] = {_CA_FIELDS[key]: ca for key, ca in cas.items()}
        return replace(self, **fields)
