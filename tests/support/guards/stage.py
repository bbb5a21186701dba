"""The test harness for guards: fake hosts that accept only declared commands, and their guard context."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.errors import CommandFailed
from kbootstrap.events import Event, Note
from kbootstrap.facts.fact import Fact, batch_script, group_by_class
from kbootstrap.guards.context import GuardContext
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from tests.support.fakes import FakeConnection

RUN = "20261121-064233-ab12"
BROKEN = CommandFailed("could not restart it", host="cp1")
"""The failure of the work that a guard surrounds."""


@dataclass
class Stage:
    """The fake hosts of a cluster, some or all of them connected."""

    cluster: Cluster
    names: Sequence[str] = ()
    events: list[Event] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.hosts = {name: FakeConnection(name) for name in self.names or (host.name for host in self.cluster.hosts)}

    def ctx(self, name: str) -> GuardContext:
        connections: Mapping[str, Connection] = dict(self.hosts)
        return GuardContext(self.cluster, self.cluster.host(name), connections, RUN, self.events.append)

    def expect(
        self, pattern: str, stdout: str | bytes = "", *, exit_code: int = 0, stderr: str = "", on: str = ""
    ) -> None:
        """Declare the response to commands that match a pattern, on one host or on all."""
        for name, host in self.hosts.items():
            if on in ("", name):
                host.expect(re.compile(pattern, re.DOTALL), stdout, exit_code=exit_code, stderr=stderr)

    @property
    def ran(self) -> dict[str, list[str]]:
        """Return the commands of each host that ran any."""
        return {name: host.commands for name, host in self.hosts.items() if host.ran}

    @property
    def notes(self) -> list[str]:
        return [event.text for event in self.events if isinstance(event, Note)]


BOUNDARY = "0123456789abcdef"


def expect_facts(host: FakeConnection, answers: Mapping[Fact[Any], bytes]) -> None:
    """Declare a batch of facts of distinct classes, and their output. See the fixture `boundary`."""
    groups = group_by_class(answers)
    output = b"".join(b"%s\n%s\n" % (answers[fact], BOUNDARY.encode()) for [fact] in groups)
    host.expect(batch_script(groups, BOUNDARY), output)
