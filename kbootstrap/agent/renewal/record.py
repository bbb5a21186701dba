"""The record of a host's certificates and units, which each `up` writes.

Its lines are assignments, with values quoted as for a shell.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kbootstrap.agent.system import Failure


class Record(NamedTuple):
    """What the timer works from. Commands are shell code."""

    signs: bool
    config_map: str
    servers: Sequence[str]
    drop_from_baseline: str
    """The command that keeps the new files from counting as drift."""
    issuers: Mapping[str, str]
    """The file of the CA, for each certificate and kubeconfig."""
    users: Mapping[str, str]
    """The units that use each of them, separated by spaces."""
    digests: Mapping[str, str]
    """For each unit, in their order: the command that prints the digest of its inputs."""
    reloads: Mapping[str, str]
    """For each unit: the command that makes it use new certificates; empty if it needs a restart."""

    def text(self) -> str:
        tables = {"ISSUER": self.issuers, "USERS": self.users, "DIGEST": self.digests, "RELOAD": self.reloads}
        lines = (
            f"PAUSED='' SIGNS={'yes' if self.signs else ''} CONFIG_MAP={shlex.quote(self.config_map)}",
            f"SERVERS=({shlex.join(self.servers)})",
            f"DROP_FROM_BASELINE={shlex.quote(self.drop_from_baseline)}",
            *(f"{name}[{key}]={shlex.quote(value)}" for name, table in tables.items() for key, value in table.items()),
        )
        return "".join(f"{line}\n" for line in lines)


def paused(reason: str) -> str:
    """Return the text of a record with which the timer renews nothing."""
    return f"PAUSED={shlex.quote(reason)}\n"


def parse_record(text: str) -> Record:
    """Parse a record. Raises Failure if it is a pause, empty or damaged."""

    def table(name: str) -> dict[str, str]:
        return {key[len(name) + 1 : -1]: value for key, value in values.items() if key.startswith(f"{name}[")}

    try:
        values = dict(word.partition("=")[::2] for word in shlex.split(text, comments=True))
        if reason := values.get("PAUSED", "no run of kbootstrap has recorded the certificates"):
            raise Failure(f"renewal is paused: {reason}")
        [servers] = re.findall(r"^SERVERS=\((.*)\)$", text, re.MULTILINE)
        settings = bool(values["SIGNS"]), values["CONFIG_MAP"], shlex.split(servers), values["DROP_FROM_BASELINE"]
        record = Record(*settings, *map(table, ("ISSUER", "USERS", "DIGEST", "RELOAD")))
        if not all(unit in record.reloads for path in record.issuers for unit in record.users[path].split()):
            raise ValueError("a unit is missing")
    except (KeyError, ValueError) as error:
        raise Failure(f"the record of its certificates is damaged: {error}") from error
    return record
