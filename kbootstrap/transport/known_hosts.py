"""Which host keys are known, in OpenSSH's known_hosts format, and whether a key that a host shows is one of them."""

import base64
import binascii
import fcntl
import fnmatch
import hashlib
import hmac
import os
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache, lru_cache
from pathlib import Path
from typing import NamedTuple

from kbootstrap.errors import Unreachable
from kbootstrap.model.cluster import HostKeys
from kbootstrap.transport.host_certificate import HostCertificate

DEFAULT_PORT = 22
AUTHORITY = "@cert-authority"
_PATTERN = re.compile(r"[*?!|]")
"""Is in names that are not compared as they stand: with wildcards, negated or hashed."""


class HostKeyRefused(Unreachable):
    """A host's key is unknown, has changed or was revoked. Trying again does not help."""


@dataclass(frozen=True, slots=True)
class HostKey:
    """A public host key: its type as in known_hosts (`ssh-ed25519`), and its bytes on the wire."""

    kind: str
    blob: bytes
    certificate: HostCertificate | None = field(default=None, compare=False)

    @property
    def fingerprint(self) -> str:
        """As `ssh-keygen -l` prints it."""
        digest = base64.b64encode(hashlib.sha256(self.blob).digest()).decode().rstrip("=")
        return f"{self.kind} SHA256:{digest}"

    def line(self, name: str) -> str:
        """The line of known_hosts that makes it known."""
        return f"{name} {self.kind} {base64.b64encode(self.blob).decode()}"


@dataclass(frozen=True, slots=True)
class Known:
    """A key that known_hosts lists for a name, and where."""

    key: HostKey
    place: str
    marker: str | None = None
    """`@revoked` or `@cert-authority`: not the host's own key."""


@dataclass(frozen=True, slots=True)
class Identity:
    """Under which name a host's key is kept, where, and what to do with a new one."""

    name: str
    port: int
    files: tuple[Path, ...]
    policy: HostKeys

    @property
    def entry(self) -> str:
        """The name in known_hosts: with the port in brackets unless it is the usual one."""
        return self.name if self.port == DEFAULT_PORT else f"[{self.name}]:{self.port}"

    def known(self) -> list[Known]:
        """The keys listed for it, and those of authorities that sign for it, in the files' order.

        Like OpenSSH, an entry without a port serves when there is none with it.
        """
        listed = [self._listed(name) for name in dict.fromkeys((self.entry, self.name))]
        keys = ([one for one in of_name if not one.marker] for of_name in listed)
        authorities = (one for of_name in listed for one in of_name if one.marker == AUTHORITY)
        return [*next(filter(None, keys), ()), *authorities]

    def verify(self, shown: HostKey) -> None:
        """Accepts `shown` or raises HostKeyRefused. With accept-new, a first key is written to the first file."""
        if self._is_known(shown):
            return
        if self.policy is HostKeys.STRICT or not self.files:
            raise self._unknown(shown)
        self._accept(shown)

    def _is_known(self, shown: HostKey) -> bool:
        """Raises HostKeyRefused when this key is revoked, or the host has another one.

        A key without a port may belong to another host behind the same name: it proves this one, and says nothing
        against it.
        """
        # Read once: meanwhile, somebody else may make the host known.
        listed = self._listed(self.entry)
        certificate = shown.certificate
        for one in listed:
            if one.marker == "@revoked" and one.key.blob in (shown.blob, certificate and certificate.authority):
                whose = "host key" if one.key == shown else "certificate's authority"
                raise HostKeyRefused(
                    f"its {whose} {one.key.fingerprint} is marked as revoked in {one.place}",
                    hint="give the host a new one, or remove the @revoked line if it is wrong",
                )
        if any(one.key == shown and not one.marker for one in listed):
            return True
        if certificate and not self._fault_of(certificate):
            return True
        if others := [one for one in listed if not one.marker]:
            raise self._changed(shown, others)
        return {one.marker for one in self._listed(self.name) if one.key == shown} == {None}

    def _fault_of(self, certificate: HostCertificate) -> str | None:
        """Why a certificate that came with the key does not prove the host."""
        if not any(one.marker == AUTHORITY and one.key.blob == certificate.authority for one in self.known()):
            return "is signed by an authority that is not known"
        if not any(_matches(name, self.name) for name in certificate.names):
            return f"is for {', '.join(certificate.names) or 'nobody'}, not for {self.name}"
        return certificate.fault()

    def _listed(self, entry: str) -> list[Known]:
        return [one for file in self.files for one in _listed(file, entry)]

    def _accept(self, shown: HostKey) -> None:
        """Appends under a lock, in one write, unless somebody else has just made the host known."""
        file = self.files[0]
        try:
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            descriptor = os.open(file, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise HostKeyRefused(
                f"its new host key cannot be written to {file}: {error.strerror}",
                hint="make the file writable, or name another with `known_hosts`",
            ) from error
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            if self._is_known(shown):
                return
            size = os.fstat(descriptor).st_size
            unfinished = size > 0 and os.pread(descriptor, 1, size - 1) != b"\n"
            os.write(descriptor, b"\n" * unfinished + f"{shown.line(self.entry)}\n".encode())
        finally:
            os.close(descriptor)

    def _unknown(self, shown: HostKey) -> HostKeyRefused:
        file = shlex.quote(str(self.files[0])) if self.files else "~/.ssh/known_hosts"
        fault = f"; its certificate {self._fault_of(shown.certificate)}" if shown.certificate else ""
        return HostKeyRefused(
            f"its host key is not known: {shown.fingerprint}{fault}",
            hint=(
                "compare the fingerprint with the host's own (there: ssh-keygen -lf /etc/ssh/ssh_host_*_key.pub), "
                f"then accept it with: echo '{shown.line(self.entry)}' >> {file}\n"
                "or set `host_keys: accept-new` to trust hosts that are seen for the first time"
            ),
        )

    def _changed(self, shown: HostKey, known: Iterable[Known]) -> HostKeyRefused:
        listed = ", ".join(f"{item.key.fingerprint} ({item.place})" for item in known)
        forget = "; ".join(
            f"ssh-keygen -R {shlex.quote(self.entry)} -f {shlex.quote(file)}"
            for file in dict.fromkeys(item.place.rpartition(":")[0] for item in known)
        )
        return HostKeyRefused(
            f"its host key has changed: known is {listed}; it shows {shown.fingerprint}",
            hint=(
                f"if the host was reinstalled, forget the old key with: {forget}\n"
                "if not, somebody may be between you and the host: do not go on"
            ),
        )


def _listed(file: Path, entry: str) -> Iterator[Known]:
    """The lines for `entry`; those that cannot be read are skipped, as OpenSSH does."""
    try:
        content = file.read_bytes()
    except FileNotFoundError:
        return
    except OSError as error:
        raise HostKeyRefused(
            f"the known host keys in {file} cannot be read: {error.strerror}",
            hint="make the file readable, or name another with `known_hosts`",
        ) from error
    for line in _lines(content)(entry):
        try:
            key = HostKey(line.kind, base64.b64decode(line.key, validate=True))
        except (binascii.Error, ValueError):
            continue
        yield Known(key, f"{file}:{line.number}", line.marker)


class _Line(NamedTuple):
    """A line of known_hosts; whether its key can be read does not matter yet."""

    number: int
    marker: str | None
    names: str
    kind: str
    key: str


@lru_cache(maxsize=4)
def _lines(content: bytes) -> Callable[[str], Sequence[_Line]]:
    """What finds the lines for an entry. Every connection asks several times, also when there are a thousand.

    Hashed names, which Debian's ssh writes, can only be tried one by one.
    """
    plain: dict[str, list[_Line]] = {}
    others: list[_Line] = []
    for number, text in enumerate(content.decode(errors="replace").splitlines(), 1):
        fields = text.split()
        if not fields or fields[0].startswith("#"):
            continue
        marker = fields.pop(0) if fields[0].startswith("@") else None
        if len(fields) < 3:
            continue
        line = _Line(number, marker, *fields[:3])
        if _PATTERN.search(line.names):
            others.append(line)
        else:
            for name in dict.fromkeys(line.names.lower().split(",")):
                plain.setdefault(name, []).append(line)

    @cache
    def of(entry: str) -> Sequence[_Line]:
        return sorted((*plain.get(entry.lower(), ()), *(line for line in others if _names(line.names, entry))))

    return of


def _names(patterns: str, entry: str) -> bool:
    """Whether a line's names (plain, hashed, with wildcards, negated with `!`) mean `entry`."""
    found = False
    for pattern in patterns.split(","):
        if pattern.startswith("|1|"):
            found = found or _hashes(pattern, entry)
        elif pattern.startswith("!"):
            if _matches(pattern[1:], entry):
                return False
        else:
            found = found or _matches(pattern, entry)
    return found


def _matches(pattern: str, entry: str) -> bool:
    pattern, entry = pattern.lower(), entry.lower()
    if "*" not in pattern and "?" not in pattern:
        return pattern == entry
    # fnmatch gives brackets a meaning that they do not have here: [host]:port.
    return fnmatch.fnmatchcase(entry, pattern.replace("[", "[[]"))


def _hashes(pattern: str, entry: str) -> bool:
    try:
        salt, expected = (base64.b64decode(part) for part in pattern.removeprefix("|1|").split("|"))
    except (binascii.Error, ValueError):
        return False
    return hmac.compare_digest(hmac.digest(salt, entry.lower().encode(), "sha1"), expected)
