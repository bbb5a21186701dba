"""The credential of the add-ons that store metrics and logs.

It follows from the key of the Kubernetes CA, so a restore brings it back, and the CA's rotation replaces it.
"""

import hmac
from dataclasses import dataclass, field

from cryptography import x509

from kbootstrap.masking.text import register_secrets
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.derived import derive_from_key, self_signed
from kbootstrap.pki.rotation_record import Key, Stage

PEER_NAME = "alertmanager"


@dataclass(frozen=True, slots=True)
class StoreCredential:
    """The secrets with which clients authenticate. None of them reveals another."""

    seed: str = field(repr=False)

    @classmethod
    def of(cls, ca_key: bytes) -> StoreCredential:
        """Return the credential that belongs to a CA's private key. Raises ValueError if that is damaged."""
        return cls(derive_from_key(ca_key, "stores").hex())

    @property
    def token(self) -> str:
        """The token that may read, write and silence."""
        return self._secret("user")

    @property
    def sender_token(self) -> str:
        """The token of all hosts and of the log agents, which may only add data."""
        return self._secret("sender")

    def exporter_password(self, host: str) -> str:
        """Return the password of a host's node_exporter."""
        return self._secret(f"exporter {host}")

    @property
    def peer(self) -> tuple[bytes, bytes]:
        """The certificate and key with which the Alertmanagers recognize each other, PEM."""
        names = x509.SubjectAlternativeName([x509.DNSName(PEER_NAME)])
        return self_signed(bytes.fromhex(self._secret("peer")), PEER_NAME, names)

    def _secret(self, purpose: str) -> str:
        secret = hmac.digest(self.seed.encode(), purpose.encode(), "sha256").hex()
        register_secrets([secret])
        return secret


def accepted_credentials(pki: Pki) -> tuple[StoreCredential, ...]:
    """Return the credential that clients use, and then the other one of a rotation that has not dropped it yet."""
    current, ca = StoreCredential.of(pki.kubernetes.key), pki.rotation.pairs.get(Key.CA)
    if ca is None or pki.rotation.stage == Stage.DROP:
        return (current,)
    former = [StoreCredential(ca.old_store_seed)] if ca.old_store_seed else []
    return tuple(dict.fromkeys((current, StoreCredential.of(ca.key), *former)))
