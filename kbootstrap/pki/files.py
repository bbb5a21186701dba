"""A cluster's key material as files."""

from dataclasses import dataclass, field
from pathlib import PurePosixPath

from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki


@dataclass(frozen=True, slots=True)
class PkiFile:
    """A PKI file on a control-plane host."""

    path: PurePosixPath
    content: bytes = field(repr=False)
    secret: bool


def pki_files(pki: Pki) -> tuple[PkiFile, ...]:
    """Return all PKI files in write order: each private key before its certificate or public key.

    An interrupted run then never leaves a public file without its private key, and `recover_pki` can add the rest.
    """
    return (
        *([PkiFile(paths.ROTATION, pki.rotation.content, secret=True)] if pki.rotation.revision else []),
        PkiFile(paths.CA_KEY, pki.kubernetes.key, secret=True),
        PkiFile(paths.CA_CERTIFICATE, pki.kubernetes.certificate, secret=False),
        PkiFile(paths.ETCD_CA_KEY, pki.etcd.key, secret=True),
        PkiFile(paths.ETCD_CA_CERTIFICATE, pki.etcd.certificate, secret=False),
        PkiFile(paths.FRONT_PROXY_CA_KEY, pki.front_proxy.key, secret=True),
        PkiFile(paths.FRONT_PROXY_CA_CERTIFICATE, pki.front_proxy.certificate, secret=False),
        PkiFile(paths.SERVICE_ACCOUNT_PRIVATE, pki.service_account.private, secret=True),
        PkiFile(paths.SERVICE_ACCOUNT_PUBLIC, pki.service_account.public, secret=False),
        PkiFile(paths.ENCRYPTION_CONFIG, pki.encryption.content, secret=True),
    )
