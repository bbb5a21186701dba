"""Signs backups, and checks the signatures at a target, with openssl. Functions raise Failure or OSError."""

from __future__ import annotations

import base64
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from kbootstrap.agent.backup.config import Config
from kbootstrap.agent.backup.locations import Location
from kbootstrap.agent.files import Json, content, digest, json_line
from kbootstrap.agent.programs import ProgramError, call, stream
from kbootstrap.agent.storage.names import LOCAL
from kbootstrap.agent.storage.signatures import judge, public_key, signed_listing
from kbootstrap.agent.system import Failure, read, write

_SECONDS = 120
_VALID = ".signatures"
"""In the cache of a target's listing: digests of the signatures that openssl has accepted."""


def sign(config: Config, listing: Json, work: Path) -> bytes:
    """Return the content of ID.json. A backup that cannot be signed is still worth keeping: that is its `problem`."""
    if not config.signing_key:
        return json_line(listing)
    try:
        return _signed(config, listing, work)
    except Failure as error:
        return json_line({**listing, "problem": listing.get("problem") or f"it could not be signed: {error}"})


def _signed(config: Config, listing: Json, work: Path) -> bytes:
    if not (key := config.key()):
        raise Failure(f"{config.signing_key} is missing or damaged")
    copy, sealed = work / "signing.key", work / "changes.key.age"
    copy.write_bytes(key.private)  # a rotation may replace the original meanwhile
    call(
        ("age", "--encrypt", "--recipients-file", work / "recipients", "--output", sealed), _SECONDS, [key.changes_key]
    )
    listing = {**listing, "changes_key": base64.b64encode(sealed.read_bytes()).decode()}
    return signed_listing(listing, key, lambda message: _openssl(message, "-sign", copy))


def signature_faults(config: Config, location: Location, backups: Iterable[str]) -> dict[str, str]:
    """Say why complete backups fail the check, by ID. Only root writes to the host's own directory."""
    if location.name == LOCAL or not (key := config.key()):
        return {}
    cache = str(location.records / _VALID)
    known, valid = set(read(cache).split()), set()

    def verify(signer: str, message: bytes, signature: bytes) -> bool:
        entry = digest([f"{signer} {signature.hex()} ".encode(), message])
        if entry in known or entry in valid or _verify(location.records, signer, message, signature):
            valid.add(entry)
        return entry in valid

    verdicts = judge({name: content(location.records / f"{name}.json") for name in backups}, key.trusted, verify)
    with suppress(OSError):
        write(cache, "\n".join(valid))
    return {name: verdict.fault for name, verdict in verdicts.items() if verdict.fault}


def _verify(directory: Path, signer: str, message: bytes, signature: bytes) -> bool:
    with TemporaryDirectory(prefix=".verify", dir=directory) as work:
        Path(work, "key").write_bytes(public_key(signer))
        Path(work, "signature").write_bytes(signature)
        try:
            _openssl(message, "-verify", f"{work}/key", "-keyform", "DER", "-signature", f"{work}/signature")
        except ProgramError as error:
            if error.code != 1:
                raise Failure(f"openssl cannot check signatures: {error}") from error
            return False
    return True


def _openssl(message: bytes, *arguments: object) -> bytes:
    """Without SSL_CERT_FILE, openssl would spend most of its time on the system's CAs."""
    return b"".join(
        stream(("openssl", "dgst", "-sha256", *arguments), _SECONDS, [message], {"SSL_CERT_FILE": os.devnull})
    )
