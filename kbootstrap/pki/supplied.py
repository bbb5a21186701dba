"""CAs from the user's own PKI, read from the files that the inventory names.

The cluster never trusts an intermediate's issuers: they would let in the clients of every other intermediate. Nor can
it trust the intermediate's own certificate alone, because OpenSSL (so Python, Node.js and Nginx) by default accepts
only self-signed trust anchors. The anchor is therefore a self-signed certificate with the intermediate's subject and
key. All that the key signs is valid under both, and servers send the intermediate for clients that trust its issuers.
They send no more of its chain: GnuTLS 3.7 would then not find the anchor.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from pathlib import Path, PurePosixPath

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import NoEncryption, PrivateFormat

from kbootstrap.errors import Advice, InvalidInput, Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.local_files import read_file
from kbootstrap.model.sections.certificates import SuppliedCa
from kbootstrap.model.values.ca_files import extension, is_issuer, parse_chain, parse_key
from kbootstrap.pki.ca import CA, Pki
from kbootstrap.pki.issue import key_identifier
from kbootstrap.pki.keys import load_private
from kbootstrap.pki.pem import PEM, certificates
from kbootstrap.pki.rotation_record import PAIRS, Key

_RESTRICTIONS = (x509.BasicConstraints, x509.KeyUsage, x509.NameConstraints)


def supplied_ca(cluster: Cluster, name: str) -> CA | None:
    """Return the CA that the inventory supplies as `ca`, `etcd-ca` or `front-proxy-ca`, or None if it supplies none.

    Raises InvalidInput if its files cannot be read.
    """
    files = _files(cluster, name)
    if files is None:
        return None
    if files.key is None or not files.key.exists():
        raise InvalidInput(
            f"{_setting(name)}: the cluster does not have this CA yet, and its private key is missing",
            hint=f"provide {files.key}" if files.key else f"set {_setting(name)}.key; you can remove it afterwards",
        )
    key = _read(files.key, parse_key).private_bytes(PEM, PrivateFormat.PKCS8, NoEncryption())
    try:
        return _with_certificate(CA(b"", key), _certificate(files))
    except ValueError as error:
        raise InvalidInput(f"{files.key} is damaged: {error}", hint="check it: openssl pkey -check -in FILE") from error


def has_supplied_key(cluster: Cluster, name: str, ca: CA) -> bool:
    """Whether the inventory supplies the CA `name` with the key that `ca` signs with. The key file is not needed."""
    files = _files(cluster, name)
    return files is not None and _certificate(files).public_key() == ca.signer.public_key()


def with_supplied_cas(pki: Pki, cluster: Cluster, new: Collection[PurePosixPath] = ()) -> Pki:
    """Return `pki` with the supplied CAs in place of those that are `new`, and renewed certificates for the others.

    `new` has the paths of files that no host has yet. No key that is in use changes.
    """
    cas = {}
    for name, ca in pki.cas.items():
        if (files := _files(cluster, name)) is None:
            continue
        if PAIRS[name][0] in new:
            cas[name] = supplied_ca(cluster, name) or ca
        elif _is_renewal(certificate := _certificate(files), ca.signer):
            cas[name] = _with_certificate(ca, certificate)
    return pki.with_cas(cas)


def replacement_cas(pki: Pki, cluster: Cluster, keys: Collection[Key]) -> dict[Key, CA]:
    """Return the CAs that the inventory supplies for a rotation of `keys`. Raises InvalidInput if any is unusable."""
    supplied, problems = {}, []
    for key in (key for key in keys if key in pki.cas):
        setting = _setting(key)
        hint = f"set {setting} to a CA with a new key, or remove it to have one generated"
        try:
            if has_supplied_key(cluster, key, pki.cas[key]):
                problems.append(Problem(f"{setting} is the CA that the cluster already uses", hint=hint))
            elif (ca := supplied_ca(cluster, key)) and pki.rotation.is_retired(ca.certificate):
                problems.append(Problem(f"{setting} is a CA that an earlier rotation retired", hint=hint))
            elif ca:
                supplied[key] = ca
        except InvalidInput as error:
            problems.append(Problem(error.message, hint=error.hint))
    if problems:
        raise InvalidInput("the inventory's CAs cannot be rotated to", problems)
    return supplied


def unused_cas(pki: Pki, cluster: Cluster) -> Iterator[str]:
    """Yield a message, with the next step, for each supplied CA that cannot take the place of the one in `pki`."""
    for name, ca in pki.cas.items():
        files = _files(cluster, name)
        if files is None or _is_renewal(_certificate(files), ca.signer):
            continue
        if has_supplied_key(cluster, name, ca):
            yield (
                f"{_setting(name)} is not installed, because it would invalidate the cluster's certificates: request"
                f" one with the subject {ca.signer.subject.rfc4514_string()} and the subject key identifier"
                f" {key_identifier(ca.signer).hex(':')}, or one with a new key for `kbootstrap rotate {name}`"
            )
        else:
            yield f"{_setting(name)} is not the CA that the cluster uses: `kbootstrap rotate {name}` moves to it"


def _is_renewal(new: x509.Certificate, old: x509.Certificate) -> bool:
    """Whether all that was issued under `old` is valid under `new`. Go compares the encoding of names."""
    first, second = ((cert.public_key(), cert.subject.public_bytes(), key_identifier(cert)) for cert in (new, old))
    return first == second


def _with_certificate(ca: CA, certificate: x509.Certificate) -> CA:
    """Return `ca` with a trust anchor for `certificate` as its signer. Other CAs in its bundle stay where they are."""
    is_root = is_issuer(certificate, certificate)
    anchor = certificate if is_root else _self_signed(certificate, ca.key)
    bundle = [anchor if cert.public_key() == anchor.public_key() else cert for cert in certificates(ca.certificate)]
    return replace(
        ca,
        certificate=b"".join(cert.public_bytes(PEM) for cert in dict.fromkeys(bundle or [anchor])),
        chain=b"" if is_root else certificate.public_bytes(PEM),
    )


def _self_signed(intermediate: x509.Certificate, key: bytes) -> x509.Certificate:
    """Return an intermediate's self-signed counterpart. The same input gives the same bytes, so no run changes it."""
    private, identifier = load_private(key), key_identifier(intermediate)
    builder = x509.CertificateBuilder(
        issuer_name=intermediate.subject,
        subject_name=intermediate.subject,
        public_key=private.public_key(),
        serial_number=int.from_bytes(intermediate.fingerprint(SHA256())[:16]),
        not_valid_before=intermediate.not_valid_before_utc.replace(tzinfo=None),
        not_valid_after=intermediate.not_valid_after_utc.replace(tzinfo=None),
    )
    builder = builder.add_extension(x509.SubjectKeyIdentifier(identifier), critical=False)
    builder = builder.add_extension(x509.AuthorityKeyIdentifier(identifier, None, None), critical=False)
    for kind in _RESTRICTIONS:
        if (value := extension(intermediate, kind)) is not None:
            # Go rejects a critical name constraint of a type that it does not know, and enforces the others anyway.
            builder = builder.add_extension(value, critical=kind is not x509.NameConstraints)
    return builder.sign(private, SHA256(), ecdsa_deterministic=isinstance(private, ec.EllipticCurvePrivateKey) or None)


def _files(cluster: Cluster, name: str) -> SuppliedCa | None:
    return cluster.settings.certificates.supplied.get(name.replace("-", "_"))


def _certificate(files: SuppliedCa) -> x509.Certificate:
    return _read(files.certificate, parse_chain)[0]


def _setting(name: str) -> str:
    return f"certificates.{name.replace('-', '_')}"


def _read[Parsed](path: Path, parse: Callable[[bytes], Parsed]) -> Parsed:
    try:
        return parse(read_file(path))
    except (OSError, ValueError) as error:
        raise InvalidInput(f"{path} cannot be read: {error}", hint=Advice("{} checks it", "validate")) from error
