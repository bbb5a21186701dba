"""Gathering facts without waiting for a host that hangs."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from kbootstrap.errors import CommandFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.hosts import gather
from tests.support.fakes import FakeConnection
from tests.support.inventories import CLUSTER


class Hanging(FakeConnection):
    """A host whose query ends only when its connection is closed."""

    ended: threading.Event

    def close(self) -> None:
        self.ended.set()


@pytest.fixture
def hosts(monkeypatch: pytest.MonkeyPatch) -> dict[str, FakeConnection]:
    connections: dict[str, FakeConnection] = {host.name: FakeConnection(host.name) for host in CLUSTER.hosts}

    @contextmanager
    def reached(_cluster: object) -> Iterator[tuple[object, object]]:
        yield connections, {}

    def read(connection: FakeConnection, _facts: object) -> Facts:
        if isinstance(connection, Hanging):
            assert connection.ended.wait(300)
            raise CommandFailed("the connection ended", host=connection.name, hint="its disk hangs")
        return Facts()

    monkeypatch.setattr(gather, "connect_unidentified", reached)
    monkeypatch.setattr(gather, "read_facts", read)
    monkeypatch.setattr(gather, "MIN_WAIT_SECONDS", 0.2)
    return connections


def test_a_host_that_hangs_does_not_hold_up_the_others(hosts: dict[str, FakeConnection]) -> None:
    hosts["cp2"] = Hanging("cp2")
    hosts["cp2"].ended = threading.Event()
    found = gather.gather_facts(CLUSTER, lambda _host: ())
    assert hosts["cp2"].ended.is_set()
    assert sorted(found.seen) == ["cp1", "cp3", "w1"]
    assert found.unread["cp2"].reason.startswith("did not respond within 0 s")
    assert found.unread["cp2"].hint == "its disk hangs"


def test_all_responding_hosts_are_waited_for(hosts: dict[str, FakeConnection]) -> None:
    assert sorted(gather.gather_facts(CLUSTER, lambda _host: ()).seen) == sorted(hosts)
