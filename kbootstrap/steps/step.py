"""A step and a change.

A step is pure: it names the facts it needs and, given them, yields the change that is due, or None. A change is
a value too: a title, a diff for people, and a shell script for the host. So a plan is made without touching
anything, one round trip makes many changes, and tests need no host.
"""

import base64
import hashlib
import re
import shlex
from abc import ABC, abstractmethod
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any, Protocol

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.pki.paths import PKI

Paths = AbstractSet[PurePosixPath]

MASKED = "(secret, not shown)"

REPLACED = ".replaced"
"""The directory, beside a file with key material, that holds its earlier versions."""
_KEY_MATERIAL = re.compile(rb"PRIVATE KEY-----|client-key-data|EncryptionConfig")


@dataclass(frozen=True, slots=True)
class Change:
    """One thing that will be done to a host.

    `script` is POSIX shell, run as root with `set -eu`, and may be run again after it died half-way. It may hold
    secrets: it is sent through stdin and never shown. `fingerprint` stands for the state the change leads to, without
    the content of secrets: equal for equal plans, also where a key is made anew each time a plan is.
    """

    title: str
    script: str = field(repr=False)
    fingerprint: str
    diff: str = ""
    paths: Paths = frozenset()
    deliveries: tuple[str, ...] = ()
    """SHA-256 digests of the artifacts that the script fetches."""
    disrupts: bool = False
    """Whether something that serves is stopped meanwhile."""
    revives: bool = False
    """Whether clients are refused until it is made, whatever runs."""
    reboots: bool = False
    """Whether the script makes the host boot anew, soon after it has ended."""
    seconds: int = 0
    """That it may wait for others, beyond what changes usually take."""
    losses: tuple[str, ...] = ()
    """What it destroys that cannot be recreated, each as a phrase: "delete Namespace shop with everything in it".

    Such a change is made only if the user confirms it.
    """
    otherwise: "Change | None" = None
    """What is done instead if its losses are not confirmed: the part of it that loses nothing."""
    required: bool = False
    """Whether the rest of the plan depends on its losses: if they are not confirmed, the run is refused."""


class Step(Protocol):
    """A piece of desired state on one host."""

    def needs(self) -> Sequence[Fact[Any]]:
        """What must be read to decide."""
        ...

    def diff(self, seen: Facts, touched: Paths) -> Change | None:
        """The change that is due. `touched` are the paths that earlier changes of the same plan write."""
        ...


class Serving(ABC):
    """A step that knows whether clients of the host would feel it."""

    __slots__ = ()

    @abstractmethod
    def serves(self, seen: Facts) -> bool:
        """Whether what it is about runs already."""


class Inquiring(ABC):
    """A step that may need further facts, depending on those that were read."""

    __slots__ = ()

    @abstractmethod
    def follow_up(self, seen: Facts) -> Sequence[Fact[Any]]:
        """The facts that `diff` needs beyond `seen`. Called again when they have been read, until there are none."""


def fingerprint(*parts: object) -> str:
    """A digest that stands for a desired state."""
    digest = hashlib.sha256()
    for part in parts:
        data = part if isinstance(part, bytes) else str(part).encode()
        digest.update(len(data).to_bytes(8, "big") + data)
    return digest.hexdigest()


def quote(value: object) -> str:
    """`value` as one word of a shell command."""
    return shlex.quote(str(value))


def write_file(path: PurePosixPath, content: bytes, mode: int, owner: str, group: str) -> str:
    """Shell that puts a file in place atomically: never half written, never readable too widely.

    A file with key material is never overwritten without a copy.
    """
    encoded = base64.encodebytes(content).decode()
    temporary = quote(path.with_name(f".{path.name}.kbootstrap"))
    return (
        f"umask 077; mkdir -p {quote(path.parent)}\n"
        f"base64 -d >{temporary} <<'END_OF_FILE'\n{encoded}END_OF_FILE\n"
        f"chown {quote(f'{owner}:{group}')} {temporary}\n"
        f"chmod {mode:04o} {temporary}\n"
        f"{_keep_copy(path, temporary) if has_key_material(path, content) else ''}"
        f"mv -fT {temporary} {quote(path)}"
    )


def has_key_material(path: PurePosixPath, content: bytes) -> bool:
    """Whether a file has keys or is part of the PKI. Judged by the new content, since the old one may be damaged."""
    return path.is_relative_to(PKI) or _KEY_MATERIAL.search(content) is not None


def _keep_copy(path: PurePosixPath, new: str) -> str:
    """Shell that copies what is at `path` to REPLACED, for root only, unless it is empty or the same as `new`."""
    file, directory = quote(path), quote(path.parent / REPLACED)
    return (
        f"if [ -s {file} ] && ! cmp -s {file} {new}; then\n"
        f"  mkdir -p {directory}\n"
        f'  copy=$(mktemp {directory}/{quote(path.name)}."$(date -u +%Y%m%dT%H%M%SZ)".XXXX)\n'
        f'  cat {file} >"$copy"\n'
        f'  sync "$copy" {directory} {new}\n'
        "fi\n"
    )
