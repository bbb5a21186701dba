"""What signs certificates, and what a cluster's whole key material is."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from cryptography import x509

from kbootstrap.pki.encryption import Encryption
from kbootstrap.pki.keys import public_of, public_pem
from kbootstrap.pki.pem import certificates


@dataclass(frozen=True, slots=True)
class Authority:
    """A certificate authority: its certificate and private key, PEM."""

    certificate: bytes
    """May be a bundle: all its certificates are trusted, and the one that belongs to the key signs."""
    key: bytes = field(repr=False)

    @property
    def signer(self) -> x509.Certificate:
        """The key's certificate; of several, the one that expires last. Raises ValueError if there is none."""
        public = public_of(self.key)
        own = [found for found in certificates(self.certificate) if public_pem(found.public_key()) == public]
        if not own:
            raise ValueError("the key belongs to none of the certificates")
        return max(own, key=lambda found: found.not_valid_after_utc)


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A key pair without a certificate, PEM."""

    public: bytes
    private: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class Pki:
    """A cluster's own secrets: three authorities, the service-account signer, the key of encryption at rest.

    They lie on every control-plane host and nowhere else (certificates of the authorities excepted).
    """

    kubernetes: Authority
    etcd: Authority
    front_proxy: Authority
    service_account: KeyPair
    encryption: Encryption
    loaded_encryption: Mapping[str, Encryption | None] = field(default_factory=dict, compare=False)
    """What each host's apiserver runs with, or would start with; None for a host that could not be reached."""
