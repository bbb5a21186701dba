"""Decryption with age. The user's private key is read when needed and never stored."""

import hmac
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]

from kbootstrap.backups.archives.errors import BackupDamaged, WrongKey
from kbootstrap.errors import CommandFailed

_SECRET_KEY = "AGE-SECRET-KEY-"  # noqa: S105 - only the prefix of a key line
_KEY_HINT = "use the private key for one of the inventory's `backup: {recipients}`; the cluster does not store it"


def _read_key_lines(path: Path) -> list[str]:
    try:
        text = path.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not text"
        raise WrongKey(f"the age identity {path} cannot be read: {reason}", hint=_KEY_HINT) from None
    lines = [line.strip() for line in text.splitlines() if line.strip() and not line.startswith("#")]
    if not lines:
        raise WrongKey(f"the age identity {path} is empty", hint=_KEY_HINT)
    return lines


def derive_key(identity: Path, purpose: str) -> bytes:
    """Return a 256-bit key that only the holder of an identity file can compute. Raises WrongKey."""
    return hmac.digest("".join(_read_key_lines(identity)).encode(), purpose.encode(), "sha256")


def read_identities(path: Path) -> list[Any]:
    """Read the private keys in an age identity file, or an SSH key without a passphrase. Raises WrongKey."""
    lines = _read_key_lines(path)
    try:
        if lines[0].startswith(_SECRET_KEY):
            return [pyrage.x25519.Identity.from_str(line) for line in lines]
        return [pyrage.ssh.Identity.from_buffer("".join(f"{line}\n" for line in lines).encode())]
    except pyrage.IdentityError, ValueError:  # the cause may quote the key
        raise WrongKey(
            f"{path} contains no age identity", hint="`age-keygen` creates one; it begins with AGE-SECRET-KEY-1"
        ) from None


def decrypt_bytes(encrypted: bytes, identities: list[Any]) -> bytes | None:
    """Decrypt a small age file in memory; None if it is damaged, or for other keys."""
    try:
        return bytes(pyrage.decrypt(encrypted, identities))
    except pyrage.DecryptError, OSError:
        return None


def decrypt(encrypted: Path, plain: Path, identity: Path) -> None:
    """Decrypt an age file to `plain`, which must be in a directory that only its owner can access.

    Raises WrongKey if the file was not encrypted for this key, BackupDamaged if it is corrupt.
    """
    keys = read_identities(identity)
    try:
        with encrypted.open("rb") as source, plain.open("wb") as target:
            pyrage.decrypt_io(source, target, keys)
    except pyrage.DecryptError as error:
        message = str(error)
        if "no matching keys" in message.lower():
            raise WrongKey(f"{encrypted.name} was not encrypted for the key in {identity}", hint=_KEY_HINT) from None
        raise BackupDamaged(f"{encrypted.name} cannot be decrypted", output=message) from None
    except OSError as error:
        if error.errno is not None:
            raise CommandFailed(
                f"{encrypted.name} could not be decrypted to {plain.parent}: {error.strerror}"
            ) from error
        raise BackupDamaged(f"{encrypted.name} cannot be decrypted: it was truncated or altered") from None
