"""The key with which an etcd host signs its backups."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.agent.storage.signatures import parse_key_file
from kbootstrap.facts.fact import CommandFact, read_facts
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

SIGNING_KEY = PurePosixPath("/etc/kbootstrap/backup/signing.key")
PUBLIC_PART = sh(t"head -n 1 {SIGNING_KEY} | grep '^[{{]'")
"""Prints the file's line that has no secret."""


@dataclass(frozen=True, slots=True)
class TrustedSigners(CommandFact[tuple[str, ...]]):
    """The signers whose backups a host takes for its cluster's."""

    @property
    def command(self) -> Script:
        return PUBLIC_PART

    def value(self, output: bytes) -> tuple[str, ...]:
        return key.trusted if (key := parse_key_file(output)) else ()


def signers_on(connections: Mapping[str, Connection]) -> frozenset[str]:
    """Return the signers that any of the hosts trusts."""
    by_host = on_all(connections, lambda _name, host: read_facts(host, (TrustedSigners(),))[TrustedSigners()])
    return frozenset().union(*by_host.values())
