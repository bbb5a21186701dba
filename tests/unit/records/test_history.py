"""History from several hosts' journals, and locks."""

import json
import threading
from contextlib import nullcontext
from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.engine.journal import JournalEntry
from kbootstrap.engine.lock import UNLOCK
from kbootstrap.errors import Unreachable
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.runs import OWNER_FILE
from kbootstrap.formats import to_value
from kbootstrap.hosts import gather
from kbootstrap.records import history
from kbootstrap.records.history import lock_owners, merge_runs, release_locks
from tests.support import preflight_facts
from tests.support.fakes import FakeConnection

BEGAN = JournalEntry("r1", "2026-11-21T03:46:41+00:00", "root@vm", "up", "started", 650)
ENDED = replace(BEGAN, at="2026-11-21T03:47:20+00:00", outcome="ok", seconds=39.0)
LATER = replace(BEGAN, run="r2", at="2026-11-21T05:00:00+00:00")


def test_every_run_is_listed_once_with_its_start_and_end() -> None:
    [run] = merge_runs([BEGAN, ENDED, BEGAN, ENDED])
    assert (run.at, run.outcome, run.seconds) == (BEGAN.at, "ok", 39.0)


def test_a_run_without_an_end_was_cut_short() -> None:
    assert [(run.run, run.outcome) for run in merge_runs([LATER, BEGAN, ENDED])] == [("r1", "ok"), ("r2", "cut short")]


def test_an_end_alone_is_a_run() -> None:
    [run] = merge_runs([ENDED])
    assert (run.at, run.outcome) == (ENDED.at, "ok")


@given(st.lists(st.sampled_from([BEGAN, ENDED, LATER, replace(LATER, outcome="failed")])))
def test_the_order_in_which_hosts_are_read_does_not_matter(entries: list[JournalEntry]) -> None:
    assert merge_runs(entries) == merge_runs(reversed(entries))
    assert len(merge_runs(entries)) == len({entry.run for entry in entries})


def test_lock_owners() -> None:
    held, free = FakeConnection("cp1"), FakeConnection("cp2")
    note = '548 {"who": "root@vm", "run": "r1", "command": "up", "since": "2026-11-21T03:46:37+00:00"}'
    held.expect(f"cat {OWNER_FILE} 2>/dev/null || true", note)
    free.expect(f"cat {OWNER_FILE} 2>/dev/null || true", "")
    assert {name: owner.run for name, owner in lock_owners({"cp1": held, "cp2": free}).items()} == {"cp1": "r1"}


def test_every_host_is_unlocked() -> None:
    hosts = {name: FakeConnection(name) for name in ("cp1", "cp2")}
    for name, host in hosts.items():
        host.expect(UNLOCK, "released: {}" if name == "cp1" else "not locked")
    assert release_locks(hosts) == {"cp1": "released: {}", "cp2": "not locked"}


def test_host_that_hangs_after_login_is_reported_after_a_timeout(monkeypatch) -> None:
    hosts = {name: FakeConnection(name) for name in ("cp1", "cp2", "w1")}
    closed = threading.Event()

    def read(host, facts):
        assert host.name != "cp1" or closed.wait(10)
        return Facts({facts[0]: json.dumps(to_value(ENDED))})

    monkeypatch.setattr(FakeConnection, "close", lambda _: closed.set())
    monkeypatch.setattr(history, "read_facts", read)
    monkeypatch.setattr(gather, "read_facts", lambda *_: Facts())
    monkeypatch.setattr(gather, "connect_unidentified", lambda _: nullcontext((hosts, {"w2": Unreachable("is off")})))
    monkeypatch.setattr(gather, "MIN_WAIT_SECONDS", 0.2)
    found = history.read_history(preflight_facts.cluster())
    assert ([run.run for run in found.runs], sorted(found.unread)) == (["r1"], ["cp1", "w2"])
