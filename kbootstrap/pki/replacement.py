"""The new keys of a rotation, and its record from one stage to the next."""

from collections.abc import Mapping
from datetime import datetime, timedelta

from cryptography import x509

from kbootstrap.model.sections.service_accounts import KeyType
from kbootstrap.pki.ca import CA, Pki
from kbootstrap.pki.create import ETCD_CA, FRONT_PROXY_CA, KUBERNETES_CA, create_key_pair
from kbootstrap.pki.digests import key_ids
from kbootstrap.pki.encryption import Encryption, new_secret
from kbootstrap.pki.issue import create_ca, cross_sign
from kbootstrap.pki.keys import type_of
from kbootstrap.pki.rotation_record import Key, Replacement, RetiredEncryption, RotationRecord, Stage
from kbootstrap.pki.stores import StoreCredential

ALL = "all"

_CLOCK_MARGIN = timedelta(seconds=30)
"""A backup has the time of its host, which may be ahead."""
_COMMON_NAMES = {Key.CA: KUBERNETES_CA, Key.ETCD_CA: ETCD_CA, Key.FRONT_PROXY_CA: FRONT_PROXY_CA}


def keys_named(name: str) -> tuple[Key, ...]:
    """The keys that `kbootstrap rotate NAME` replaces."""
    return tuple(Key) if name == ALL else (Key(name),)


def begin_rotation(
    pki: Pki,
    name: str,
    supplied: Mapping[Key, CA],
    cluster_name: str,
    now: datetime,
    days: int,
    key_type: KeyType | None = None,
) -> RotationRecord:
    """Return the record of a new rotation. CAs that are not `supplied` are generated, valid for `days` days.

    The service account key keeps its type, unless `key_type` names one.
    """
    keys, pairs = keys_named(name), {}
    for key, old in pki.cas.items():
        if key not in keys:
            continue
        # With the same name, OpenSSL would take the cross-certificate for a self-signed one.
        new = supplied.get(key) or create_ca(f"{_COMMON_NAMES[key]}-{now:%Y%m%d%H%M%S}", cluster_name, now, days)
        expired = old.signer.not_valid_after_utc <= now
        # OpenSSL tries only the first issuer that a server sends, which must be a supplied CA's real one.
        is_crossed = key == Key.CA and key not in supplied and not expired and _may_sign_cas(old.signer)
        cross = cross_sign(old, new.signer, now) if is_crossed else b""
        pairs[key] = Replacement(
            old=_terminated(old.certificate),
            new=new.certificate,
            key=new.key,
            expired=expired,
            cross_certificate=cross,
            old_store_seed=StoreCredential.of(old.key).seed if key == Key.CA else "",
        )
    if Key.SERVICE_ACCOUNT in keys:
        pair = create_key_pair(key_type or type_of(pki.service_account.private))
        public = _terminated(pki.service_account.public)
        pairs[Key.SERVICE_ACCOUNT] = Replacement(old=public, new=pair.public, key=pair.private)
    return pki.rotation.changed(
        stage=Stage.TRUST,
        name=name,
        started=now,
        trusted=None,
        pairs=pairs,
        encryption_secret=new_secret() if Key.ENCRYPTION in keys else "",
    )


def next_stage(record: RotationRecord) -> RotationRecord:
    """Return the record of the stage after the current one."""
    if record.stage == Stage.TRUST:
        ca = record.pairs.get(Key.CA)
        of_ca = {"cross_certificate": ca.cross_certificate, "ca_trusted": record.trusted} if ca else {}
        return record.changed(stage=Stage.SWITCH, **of_ca)
    if record.stage == Stage.SWITCH:
        retired = (key for pair in record.pairs.values() for key in replaced_ids(pair))
        return record.changed(stage=Stage.DROP, retired=(*record.retired, *retired))
    return record.changed(stage=Stage.DONE, pairs={}, encryption_secret="")


def retire_encryption(record: RotationRecord, config: Encryption, now: datetime) -> RotationRecord:
    """Return the record with a copy of the encryption keys, which no value in etcd needs from `now` on."""
    retired = RetiredEncryption(until=now + _CLOCK_MARGIN, config=config.content)
    return record.changed(retired_encryption=(*record.retired_encryption, retired))


def replaced_ids(pair: Replacement) -> list[str]:
    """The IDs of the public keys that a replacement retires."""
    return [key for key in key_ids(pair.old) if key not in key_ids(pair.new)]


def stranded_before(record: RotationRecord, now: datetime) -> datetime | None:
    """Return the time before which a client must not have read the Kubernetes CA, or the switch disconnects it.

    With a cross-certificate, a client needs the old CA, and without one the new CA. None if no client is affected.
    """
    ca = record.pairs.get(Key.CA)
    if ca is None or ca.expired or record.stage != Stage.TRUST:
        return None
    return record.ca_trusted if ca.cross_certificate else record.trusted or now


def _may_sign_cas(certificate: x509.Certificate) -> bool:
    constraints = (entry.value for entry in certificate.extensions if isinstance(entry.value, x509.BasicConstraints))
    return all(constraint.path_length != 0 for constraint in constraints)


def _terminated(pem: bytes) -> bytes:
    return pem if pem.endswith(b"\n") else pem + b"\n"
