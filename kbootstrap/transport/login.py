"""Public key authentication: which keys are offered to a server, and in which order."""

import base64
import socket
from collections.abc import Callable, Iterator
from itertools import chain
from pathlib import Path
from typing import Any

from paramiko import AuthenticationException, Message, PKey, SSHException, Transport
from paramiko.agent import AgentSSH
from paramiko.pkey import PublicBlob

from kbootstrap.errors import Unreachable
from kbootstrap.model.local_files import read_file
from kbootstrap.transport.route import Target


class Login:
    """Authentication strategy for `target`: identity files first, then agent keys; certificates precede their key.

    The agent is queried only when needed, because every connection would query it separately.
    """

    def __init__(self, target: Target, load: Callable[[Path], PKey] = PKey.from_path) -> None:
        self._target = target
        self._read = load
        self._tried: list[str] = []
        self._missing: list[str] = []

    def authenticate(self, transport: Transport) -> list[str]:
        """Offer keys until one is accepted. paramiko calls it once the host is verified. Raises Unreachable."""
        for name, key in self._offers():
            try:
                remaining = transport.auth_publickey(self._target.user, key)
            except AuthenticationException as error:
                self._tried.append(f"{name}: {_reason(error)}")
                if not transport.is_active():
                    raise self._login_error() from error
            except SSHException as error:
                self._tried.append(f"{name}: {_reason(error)}")
                raise self._login_error() from error
            else:
                if not remaining:
                    return remaining
                self._tried.append(f"{name}: accepted, but the server also requires {', '.join(remaining)}")
        raise self._login_error()

    def _offers(self) -> Iterator[tuple[str, PKey]]:
        """Yield the keys to offer, without duplicates: a server allows only a few attempts."""
        beside = [Path(f"{file}-cert.pub") for file in self._target.identity_files]
        certificates = [_blob(file) for file in (*self._target.certificate_files, *beside)]
        offered = set()
        file_keys = ((str(file), key) for file in self._target.identity_files if (key := self._load(file)) is not None)
        for name, key in chain(file_keys, self._agent_keys()):
            own = key.asbytes()
            for blob in (*(candidate for candidate in certificates if candidate and _certifies(candidate, own)), own):
                if blob not in offered:
                    offered.add(blob)
                    yield name, _Offer(key, blob)

    def _agent_keys(self) -> Iterator[tuple[str, PKey]]:
        """Yield the agent's keys, those matching an identity file first: the others could use up all attempts."""
        if self._target.agent is None:
            return
        try:
            keys = _Agent(self._target.agent).get_keys()
        except (OSError, SSHException) as error:
            self._tried.append(f"agent ({self._target.agent}): {_reason(error)}")
            return
        wanted = [blob for file in self._target.identity_files if (blob := _public_blob(file)) is not None]
        listed = []
        for key in keys:
            blob = key.asbytes()
            listed.append((any(blob == candidate or _certifies(blob, candidate) for candidate in wanted), key))
        for is_wanted, key in sorted(listed, key=lambda item: not item[0]):
            if is_wanted or not (wanted and self._target.identities_only):
                yield f"agent ({key.comment or key.get_name()})", key

    def _load(self, file: Path) -> PKey | None:
        try:
            return self._read(file)
        except FileNotFoundError:
            self._missing.append(str(file))
        except OSError as error:
            self._tried.append(f"{file}: {error.strerror}")
        except (SSHException, ValueError, TypeError) as error:
            # paramiko and cryptography raise several types for a missing passphrase, but the wording is the same.
            if "password" in str(error).lower():
                why = f"protected by a passphrase (add it to the agent: ssh-add {file})"
            elif _blob(file) is not None:
                why = "a public key (the agent must have the private key: ssh-add -L)"
            else:
                why = f"not a readable private key ({_reason(error)})"
            self._tried.append(f"{file}: {why}")
        return None

    def _login_error(self) -> Unreachable:
        missing = [f"{', '.join(self._missing)}: no such file"] if self._missing else []
        return Unreachable(
            f"{self._target} refused the login",
            output="\n".join([*self._tried, *missing]) or "no key to offer",
            hint=(
                "check `user` and `identity_file`, and that the host's ~/.ssh/authorized_keys has the key; "
                f"to compare: ssh -p {self._target.port} {self._target.user}@{self._target.address} true"
            ),
        )


class _Offer(PKey):
    """A key as offered to a server: plain, or in a certificate."""

    def __init__(self, key: PKey, blob: bytes) -> None:
        self._key = key
        self.public_blob = PublicBlob(Message(blob).get_text(), blob)

    def sign_ssh_data(self, data: bytes, algorithm: str | None = None) -> Message:
        return self._key.sign_ssh_data(data, algorithm)


class _Agent(AgentSSH):
    """An SSH agent client for any socket; paramiko's class supports only SSH_AUTH_SOCK."""

    def __init__(self, path: str) -> None:
        super().__init__()
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(path)
        private: Any = self
        private._connect(connection)
        for key in private.get_keys():
            # Treat a certificate as itself, not as the key inside it: the agent may have only the certificate.
            key.inner_key = None


def _certifies(certificate: bytes, key: bytes) -> bool:
    """Return whether a certificate is for a key: it contains the key's parameters, under a different type name."""
    kind = Message(key).get_binary()
    return certificate != key and key[4 + len(kind) :] in certificate


def _public_blob(file: Path) -> bytes | None:
    """Return an identity's public key: from the file itself, its .pub file, or the private key's header."""
    return _blob(file) or _blob(Path(f"{file}.pub")) or _embedded_public_key(file)


def _blob(file: Path) -> bytes | None:
    """Return the public key or certificate in a file, or None."""
    try:
        kind, text, *_ = read_file(file).decode(errors="replace").split()
        return None if kind.startswith("-") else base64.b64decode(text, validate=True)
    except OSError, ValueError:
        return None


def _embedded_public_key(file: Path) -> bytes | None:
    """Return the public key that an OpenSSH-format private key stores unencrypted."""
    magic = b"openssh-key-v1\0"
    try:
        content = base64.b64decode(b"".join(read_file(file).split(b"-----")[2].split()), validate=True)
    except OSError, ValueError, IndexError:
        return None
    if not content.startswith(magic):
        return None
    rest = Message(content[len(magic) :])
    for _cipher_and_derivation in range(3):
        rest.get_binary()
    rest.get_int()
    return rest.get_binary()


def _reason(error: Exception) -> str:
    return str(error).strip() or type(error).__name__
