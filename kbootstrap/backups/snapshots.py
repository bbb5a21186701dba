"""List the unencrypted snapshots on the etcd hosts: the scheduled ones, and those of upgrades and rotations."""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from kbootstrap.agent.storage.recency import FUTURE_SECONDS
from kbootstrap.components.etcd.snapshot import DIRECTORY
from kbootstrap.facts.fact import CommandFact, read_facts
from kbootstrap.facts.installed.membership import MEMBERSHIP_FACTS, Membership
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


@dataclass(frozen=True, slots=True)
class HostSnapshot:
    """A snapshot on a host. Its digests are checked only when it is restored."""

    id: str
    host: str
    created: datetime
    bytes: int
    revision: int
    of_other_cluster: bool


@dataclass(frozen=True, slots=True)
class _Records(CommandFact[Mapping[str, str]]):
    """The JSON of each complete snapshot, by its name."""

    command = sh(
        t"cd {DIRECTORY} || exit 0\n"
        t"for file in *.sha256; do name=${{file%.sha256}};"
        t' [ ! -s "$name.db" ] || echo "$name $(cat "$name.json")"; done'
    )

    def value(self, output: bytes) -> Mapping[str, str]:
        lines = (line.partition(" ") for line in output.decode(errors="replace").splitlines())
        return {name: record for name, _, record in lines}


def list_snapshots(hosts: Mapping[str, Connection]) -> list[HostSnapshot]:
    """Return the hosts' snapshots, newest first. Those with a time in the future come last."""
    limit = datetime.now(UTC) + timedelta(seconds=FUTURE_SECONDS)
    by_host = on_all(hosts, lambda name, host: [*_read(name, host)])
    snapshots = (snapshot for listed in by_host.values() for snapshot in listed)
    return sorted(snapshots, key=lambda snapshot: (snapshot.created <= limit, snapshot.created), reverse=True)


def _read(host: str, connection: Connection) -> Iterator[HostSnapshot]:
    facts = read_facts(connection, (_Records(), *MEMBERSHIP_FACTS))
    identity = Membership.of(facts).stored
    for name, text in facts[_Records()].items():
        with suppress(LookupError, TypeError, ValueError):  # a file of the user's, or a damaged one
            record, created = json.loads(text), datetime.strptime(name.rpartition("-")[2], "%Y%m%dT%H%M%S%z")
            size, revision = int(record["totalSize"]), int(record["revision"])
            is_other = identity is not None and record.get("cluster_uid", "") not in ("", identity.id)
            yield HostSnapshot(name, host, created, size, revision, is_other)
