"""Signs and verifies bundles with users' SSH keys (ssh-keygen(1), -Y)."""

import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from kbootstrap.errors import ArtifactError, InvalidInput
from kbootstrap.private import private_dir

NAMESPACE = "bundle@kbootstrap"
"""Prevents reuse of a signature that the same key created for another purpose."""
_SIGNER = "signer"
_SECONDS = 120.0
"""Timeout for ssh-keygen: the user may have to type a passphrase or touch a security key."""
_KEY = re.compile(r"\S+ key (?P<fingerprint>SHA256:\S+)")


def sign(listing: bytes, key: Path) -> bytes:
    """Sign a bundle's manifest; `key` is a private key, or a public key whose private key is in an SSH agent."""
    with private_dir() as directory:
        file = directory / "bundle.json"
        file.write_bytes(listing)
        _run(["sign", "-f", key, "-n", NAMESPACE, file], "the bundle cannot be signed")
        return file.with_name(f"{file.name}.sig").read_bytes()


def verify_signature(listing: bytes, signature: bytes, trusted: Sequence[str] = ()) -> str:
    """Verify the signature of a bundle's manifest and return the fingerprint of the signing key.

    `trusted` are public keys in OpenSSH format. Raises ArtifactError if the signature does not match the manifest, or
    is not from one of these keys.
    """
    with private_dir() as directory:
        file = directory / "signature"
        file.write_bytes(signature)
        common: list[str | Path] = ["-n", NAMESPACE, "-s", file]
        damaged = "its signature does not match its contents: the bundle was modified or is damaged"
        output = _run(["check-novalidate", *common], damaged, listing)
        match = _KEY.search(output)
        fingerprint = match["fingerprint"] if match else "an unknown key"
        if trusted:
            signers = directory / "signers"
            signers.write_text("".join(f"{_SIGNER} {key}\n" for key in trusted))
            untrusted = f"it is signed by {fingerprint}, which is not one of the signers that you trust"
            _run(["verify", "-f", signers, "-I", _SIGNER, *common], untrusted, listing)
        return fingerprint


def read_public_keys(file: Path | None) -> tuple[str, ...]:
    """Read public keys, one per line as in a `.pub` file; empty if `file` is None. Raises InvalidInput."""
    if file is None:
        return ()
    try:
        lines = [line.strip() for line in file.read_text(encoding="utf-8-sig").splitlines()]
    except (OSError, UnicodeDecodeError) as error:
        raise InvalidInput(f"{file} cannot be read: {getattr(error, 'strerror', None) or 'it is not text'}") from error
    keys = tuple(" ".join(line.split()[:2]) for line in lines if line and not line.startswith("#"))
    if not keys or any(len(key.split()) < 2 or "PRIVATE" in key for key in keys):
        raise InvalidInput(f"{file} has no public key", hint="pass the public key file, whose name ends with .pub")
    return keys


def _run(command: Sequence[str | Path], failure: str, stdin: bytes = b"") -> str:
    """Run `ssh-keygen -Y` and return its output. Raises ArtifactError with `failure` and the error output."""
    try:
        done = subprocess.run(
            ["ssh-keygen", "-Y", *command], input=stdin, capture_output=True, timeout=_SECONDS, check=False
        )
    except FileNotFoundError:
        raise ArtifactError(f"{failure}: this machine has no ssh-keygen", hint="install openssh-client") from None
    except subprocess.TimeoutExpired:
        raise ArtifactError(f"{failure}: ssh-keygen took longer than {_SECONDS:g} s") from None
    if done.returncode != 0:
        raise ArtifactError(failure, output=done.stderr.decode(errors="replace").strip())
    return done.stdout.decode(errors="replace")
