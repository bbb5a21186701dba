"""The hosts' journals."""

from threading import Barrier
from typing import Any

from kbootstrap.engine.journal import JournalEntry, append_to_journals
from kbootstrap.transport.connection import Result
from tests.support.fakes import FakeConnection

FINE = JournalEntry("r2", "2026-11-21T04:46:41+00:00", "it's me@vm", "up", "ok")


def test_hosts_record_a_run_in_parallel() -> None:
    """A slow or unreachable host does not delay the others."""
    together = Barrier(100, timeout=20)

    class Slow(FakeConnection):
        def run(self, command: str, **_: Any) -> Result:
            together.wait()
            return Result(self.name, command, 0, b"", b"", seconds=0)

    append_to_journals({f"h{number}": Slow() for number in range(100)}, FINE)
    assert not together.broken
