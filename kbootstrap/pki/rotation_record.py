"""The record of a cluster's key rotations: the one in progress, and the keys that earlier ones retired.

It is stored with the keys. While a rotation is in progress, it determines the content of the key files, so that any
run can converge to the current stage, however the run before it ended.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from enum import StrEnum
from pathlib import PurePosixPath

from pydantic import BaseModel, ConfigDict, Field

from kbootstrap.errors import PkiUnusable
from kbootstrap.pki import paths
from kbootstrap.pki.digests import key_ids
from kbootstrap.pki.keys import public_key_of


class Key(StrEnum):
    """A key that can be rotated, by its name in `kbootstrap rotate`."""

    CA = "ca"
    ETCD_CA = "etcd-ca"
    FRONT_PROXY_CA = "front-proxy-ca"
    SERVICE_ACCOUNT = "service-account"
    ENCRYPTION = "encryption"


class Stage(StrEnum):
    """The stages of a rotation, in order. Each begins only when all hosts have completed the one before."""

    TRUST = "trust"
    SWITCH = "switch"
    DROP = "drop"
    DONE = "done"


PAIRS: Mapping[Key, tuple[PurePosixPath, PurePosixPath]] = frozendict(
    {
        Key.CA: (paths.CA_CERTIFICATE, paths.CA_KEY),
        Key.ETCD_CA: (paths.ETCD_CA_CERTIFICATE, paths.ETCD_CA_KEY),
        Key.FRONT_PROXY_CA: (paths.FRONT_PROXY_CA_CERTIFICATE, paths.FRONT_PROXY_CA_KEY),
        Key.SERVICE_ACCOUNT: (paths.SERVICE_ACCOUNT_PUBLIC, paths.SERVICE_ACCOUNT_PRIVATE),
    }
)
"""The public file and the private key of each key pair."""


class _Stored(BaseModel):
    model_config = ConfigDict(frozen=True, hide_input_in_errors=True)


class Replacement(_Stored):
    """A key pair that is being replaced: the old public file, and the new one with its private key, all PEM."""

    old: bytes
    new: bytes
    key: bytes = Field(repr=False)
    expired: bool = False
    """Whether the old CA had expired, so that nothing is gained by trusting both."""
    cross_certificate: bytes = b""
    """The new CA, signed by the old one."""
    old_store_seed: str = Field("", repr=False)
    """For the Kubernetes CA: the stores' credential that follows from the old key, which the switch deletes."""


class RetiredEncryption(_Stored):
    """An EncryptionConfiguration whose keys were dropped, and until when etcd may have had values that need them."""

    until: datetime
    config: bytes = Field(repr=False)


class RotationRecord(_Stored):
    """The content of `rotation.json`. A cluster whose keys were never rotated has none, which is revision 0."""

    revision: int = 0
    """Raised by each change. The highest revision on any host is the current one."""
    stage: Stage = Stage.DONE
    name: str = ""
    """The argument of `kbootstrap rotate`."""
    started: datetime | None = None
    trusted: datetime | None = None
    """When all hosts came to trust the new keys."""
    ca_trusted: datetime | None = None
    """When all hosts came to trust the Kubernetes CA that signs now; None if it is the cluster's first."""
    pairs: Mapping[Key, Replacement] = {}
    encryption_secret: str = Field("", repr=False)
    """The new encryption key. Only `rotate` uses it: an old key may be dropped only after a check of etcd."""
    retired: tuple[str, ...] = ()
    """The IDs of the public keys that are no longer trusted."""
    retired_encryption: tuple[RetiredEncryption, ...] = ()
    """Kept to read earlier backups from dedicated etcd hosts, which contain no keys."""
    cross_certificate: bytes = b""
    """The Kubernetes CA, signed by its predecessor. Earlier ones are dropped: GnuTLS 3.7 would not find the CA."""

    @property
    def in_progress(self) -> bool:
        return self.stage != Stage.DONE

    @property
    def content(self) -> bytes:
        """The record as a file."""
        return self.model_dump_json(indent=2).encode() + b"\n"

    def changed(self, **fields: object) -> RotationRecord:
        """Return the next revision, with other values for some fields."""
        return self.model_copy(update={**fields, "revision": self.revision + 1})

    def is_retired(self, content: bytes) -> bool:
        """Whether a PEM file has a key that an earlier rotation retired."""
        return not _ids(content).isdisjoint(self.retired)

    def cross_chain(self, ca_key: bytes) -> bytes:
        """Return the cross-certificate, if it is that of the CA with this private key."""
        return self.cross_certificate if _ids(self.cross_certificate) == _ids(ca_key) else b""

    def staged(self, files: Mapping[PurePosixPath, bytes]) -> dict[PurePosixPath, bytes]:
        """Return a host's key files as the current stage requires them.

        Files with other keys than the rotation's are left as they are, so that they still show as a conflict.
        """
        result = dict(files)
        for key, pair in self.pairs.items():
            public, private = PAIRS[key]
            stage = Stage.DROP if pair.expired else self.stage
            wanted = {public: pair.new if stage == Stage.DROP else pair.old + pair.new}
            wanted |= {} if stage == Stage.TRUST else {private: pair.key}
            known = _ids(pair.old + pair.new)
            result |= {path: content for path, content in wanted.items() if _ids(files.get(path, b"")) <= known}
        return result


def newest_record(files: Iterable[Mapping[PurePosixPath, bytes]]) -> RotationRecord:
    """Return the newest record among the hosts' files. Raises PkiUnusable if there are copies, but all are damaged."""
    copies = [content for host_files in files if (content := host_files.get(paths.ROTATION, b"")).strip()]
    records = []
    for content in copies:
        with suppress(ValueError):
            records.append(RotationRecord.model_validate_json(content))
    if copies and not records:
        raise PkiUnusable(
            f"no control-plane host has a readable copy of {paths.ROTATION}",
            hint=f"restore the newest copy in {paths.PKI}/.replaced, or remove the file if no rotation is in progress",
        )
    return max(records, key=lambda record: record.revision, default=RotationRecord())


def _ids(content: bytes) -> set[str]:
    """The IDs of the keys in a public or private PEM file; none if it is damaged."""
    try:
        return set(key_ids(public_key_of(content) if b"PRIVATE KEY" in content else content))
    except ValueError:
        return set()
