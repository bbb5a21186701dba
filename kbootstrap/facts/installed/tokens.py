"""The signing keys and issuers of the service account tokens that the kubelet has mounted into pods."""

import base64
import json
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

_HEADER = re.compile(r"^([0-9a-f-]+)/volumes/.*:(eyJ[\w-]+)$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class PodTokens(CommandFact[Mapping[str, frozenset[str]]]):
    """The key IDs of each pod's projected tokens, by the pod's UID. Only the tokens' headers leave the host."""

    pods: PurePosixPath

    @property
    def command(self) -> Script:
        """`grep -r` skips the links, and reads each file once in the volume's current directory."""
        return sh(t"cd {self.pods} || exit 0; grep -rsoHE '^eyJ[A-Za-z0-9_-]+' */volumes/kubernetes.io~projected; :")

    def value(self, output: bytes) -> Mapping[str, frozenset[str]]:
        keys: dict[str, frozenset[str]] = {}
        for uid, header in _HEADER.findall(output.decode(errors="replace")):
            keys[uid] = keys.get(uid, frozenset()) | {signing_key(header)}
        return keys


@dataclass(frozen=True, slots=True)
class TokenIssuers(CommandFact[frozenset[str]]):
    """The issuers of the pods' projected tokens. Only the tokens' claims leave the host, never their signatures."""

    pods: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"cd {self.pods} || exit 0; grep -rshE '^eyJ' */volumes/kubernetes.io~projected | cut -s -d. -f2")

    def value(self, output: bytes) -> frozenset[str]:
        return frozenset(_field(claims, "iss") for claims in output.decode(errors="replace").split()) - {""}


def pods_signed_by(tokens: Mapping[str, frozenset[str]], keys: Collection[str]) -> list[str]:
    """The UIDs of the pods that have a token from one of the keys."""
    return [uid for uid, signers in tokens.items() if not signers.isdisjoint(keys)]


def signing_key(token: str) -> str:
    """Return the key ID in the header of a JSON Web Token; empty if it has none."""
    return _field(token.partition(".")[0], "kid")


def _field(part: str, name: str) -> str:
    try:
        return str(json.loads(base64.urlsafe_b64decode(f"{part}=="))[name])
    except ValueError, LookupError, TypeError:
        return ""
