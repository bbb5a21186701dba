"""Which backups the cluster's hosts have made. The hosts and the control machine both decide by this module.

A *signer* is a public key: a compressed point of P-256, in hexadecimal. Signatures are ECDSA with SHA-256. The formats
are in docs/explanation/signed-backups.md.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from kbootstrap.agent.files import Json, json_line, parse_object
from kbootstrap.agent.storage.names import BACKUP_ID, SegmentName

KEY_KIND = "kbootstrap-signing-key/v1"
SIGNATURE_KIND = "kbootstrap-signature/v1"
UNSIGNED = "unsigned"
"""Stands among the signers of a cluster that took backups before it had a key."""
SIGNER = re.compile(r"0[23][0-9a-f]{64}")

Verify = Callable[[str, bytes, bytes], bool]
"""Checks a signer's signature, the third argument, of a message."""

_FIELD = b',"signature":'
_MAX_ENDORSEMENTS = 256
_KEY_INFO = bytes.fromhex("3039301306072a8648ce3d020106082a8648ce3d030107032200")
"""The start of the SubjectPublicKeyInfo of a compressed point of P-256 (RFC 5480)."""
_EMPTY_MEMBER = b"\x1f\x8b\x08\x10\0\0\0\0\0\xff%s\0\x03\0" + bytes(8)
"""A gzip member with a comment and no data (RFC 1952), which every reader skips."""
_TAG_BYTES = len(_EMPTY_MEMBER % bytes(64))


class KeyFile(NamedTuple):
    """The file with a cluster's signing key: a public line of JSON, and then the private key as PEM."""

    signer: str
    endorsements: tuple[tuple[str, str], ...]
    """Each former signer with its signature of the next, the latest first."""
    trusted: tuple[str, ...]
    private: bytes

    def __repr__(self) -> str:
        return f"KeyFile({self.signer})"

    @property
    def content(self) -> bytes:
        public = {"kind": KEY_KIND, "signer": self.signer, "endorsements": self.endorsements, "trusted": self.trusted}
        return json_line(public) + self.private

    @property
    def changes_key(self) -> bytes:
        """The secret that authenticates segments of changes."""
        return hmac.digest(self.private, b"kbootstrap-changes/v1", "sha256")


def parse_key_file(content: bytes) -> KeyFile | None:
    """Parse the file, or only its first line; None if that is missing or damaged."""
    line, _, private = content.partition(b"\n")
    public = parse_object(line)
    try:
        key = KeyFile(public["signer"], _endorsements(public), tuple(public["trusted"]), private)
        is_valid = all(SIGNER.fullmatch(signer) for signer in {key.signer, *key.trusted} - {UNSIGNED})
    except (LookupError, TypeError, ValueError):
        return None
    return key if is_valid and public.get("kind") == KEY_KIND else None


def public_key(signer: str) -> bytes:
    """Return a signer as a DER SubjectPublicKeyInfo."""
    return _KEY_INFO + bytes.fromhex(signer)


def endorsement(successor: str) -> bytes:
    """Return the message with which a key vouches for the one that replaces it."""
    return f"kbootstrap-signer/v1 {successor}".encode()


def signed_listing(listing: Json, key: KeyFile, sign: Callable[[bytes], bytes]) -> bytes:
    """Return the content of ID.json. Its last field signs the bytes before it."""
    message = json_line(listing).removesuffix(b"}\n")
    value = base64.b64encode(sign(message)).decode()
    signature = {"kind": SIGNATURE_KIND, "signer": key.signer, "value": value, "endorsements": key.endorsements}
    return message + _FIELD + json_line(signature).rstrip() + b"}\n"


class Verdict(NamedTuple):
    """What is known of a backup's author. Without a fault or a verification, it is usable, but *unverified*."""

    signer: str = ""
    """Empty unless its signature is valid."""
    is_verified: bool = False
    fault: str = ""
    """Why it must be taken for someone else's work."""


def judge(listings: Mapping[str, bytes], trusted: Collection[str], verify: Verify) -> dict[str, Verdict]:
    """Judge the backups at one location by the contents of their ID.json. Both mappings are by ID."""
    verdicts: dict[str, Verdict] = {}
    signing: set[str] = set()
    for backup, listing in sorted(listings.items()):  # by date
        host = match["host"] if (match := BACKUP_ID.fullmatch(backup)) else ""
        if _FIELD in listing:
            verdicts[backup] = _judge_signed(backup, listing, trusted, verify)
        elif trusted and UNSIGNED not in trusted:
            verdicts[backup] = Verdict(fault="it is not signed")
        else:
            verdicts[backup] = Verdict(fault="it is not signed, unlike its host's earlier ones" * (host in signing))
        if verdicts[backup].is_verified:
            signing.add(host)
    return verdicts


def _judge_signed(backup: str, listing: bytes, trusted: Collection[str], verify: Verify) -> Verdict:
    message, _, rest = listing.rpartition(_FIELD)
    signature = parse_object(rest.rstrip().removesuffix(b"}"))  # which fails if unsigned fields follow

    def is_valid(signer: str, signed: bytes, value: str) -> bool:
        return bool(SIGNER.fullmatch(signer)) and verify(signer, signed, base64.b64decode(value))

    try:
        author = signer = signature["signer"]
        if parse_object(message + b"}").get("id") != backup or not is_valid(author, message, signature["value"]):
            raise ValueError(backup)
        for former, value in _endorsements(signature)[:_MAX_ENDORSEMENTS]:
            if signer in trusted or not is_valid(former, endorsement(signer), value):
                break
            signer = former
    except (LookupError, TypeError, ValueError):
        return Verdict(fault="its signature is invalid: it was altered")
    if trusted and signer not in trusted:
        return Verdict(author, fault=f"it is signed by the unknown key {author}")
    return Verdict(author, is_verified=bool(trusted))


def _endorsements(record: Json) -> tuple[tuple[str, str], ...]:
    return tuple((str(signer), str(value)) for signer, value in record["endorsements"])


def segment_tag(changes_key: bytes, name: SegmentName, sha256: str) -> bytes:
    """Return the bytes to append to compressed changes with this digest. They also cover the segment's name."""
    message = f"{name._replace(digest=sha256)}".encode()
    return _EMPTY_MEMBER % hmac.digest(changes_key, message, "sha256").hex().encode()


def is_authentic_segment(changes_keys: Collection[bytes], name: SegmentName, decrypted: bytes) -> bool:
    """Whether a segment ends with the tag of one of the keys."""
    sha256, tag = hashlib.sha256(memoryview(decrypted)[:-_TAG_BYTES]).hexdigest(), decrypted[-_TAG_BYTES:]
    return any(hmac.compare_digest(tag, segment_tag(key, name, sha256)) for key in changes_keys)
