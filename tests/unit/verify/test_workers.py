"""Sessions in subprocesses: they reach hosts only through this process, and exit when signaled."""

import io
import multiprocessing
import pickle
import time
from contextlib import nullcontext
from dataclasses import replace
from datetime import datetime
from itertools import count
from multiprocessing import forkserver
from threading import Thread

import pytest

from kbootstrap.errors import CommandFailed, Unreachable
from kbootstrap.transport.connection import Result
from kbootstrap.verify.remote import borrow_connections, serve_commands
from kbootstrap.verify.reports.report import CLUSTER, CaseOutcome, OutcomeStatus
from kbootstrap.verify.runner import workers
from kbootstrap.verify.runner.session import SessionSpec
from kbootstrap.verify.runner.workers import SessionPool
from kbootstrap.verify.verification import scope, verify
from tests.support.fakes import FakeConnection
from tests.support.verify.world import Answer, recorded, recorded_cluster, recorded_host

pytestmark = pytest.mark.slow

HOST = "cp1"


def job(*suites: str) -> SessionSpec:
    now = datetime.fromisoformat(recorded("meta")["recorded"])
    return SessionSpec(HOST, suites, recorded_cluster(), (HOST,), 14, now)


def run(pool: SessionPool, connection: object, *suites: str) -> list[CaseOutcome]:
    outcomes: list[CaseOutcome] = []
    pool.run(job(*suites), {HOST: connection}, outcomes.append)  # type: ignore[dict-item]
    return outcomes


def test_a_session_runs_its_commands_on_the_connection_of_this_process() -> None:
    host = recorded_host(HOST)
    outcomes = run(SessionPool(), host, "hosts/test_etcd.py")
    assert [(outcome.test, outcome.verdict) for outcome in outcomes] == [
        ("test_healthy", OutcomeStatus.PASSED),
        ("test_clients_need_a_certificate", OutcomeStatus.PASSED),
    ]
    assert any("endpoint health" in command for command in host.commands)


def test_a_hanging_session_is_stopped_and_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workers, "SESSION_SECONDS", 1.0)
    monkeypatch.setattr(workers, "CLEANUP_SECONDS", 1.0)

    class Slow(FakeConnection):
        def run(self, command: str, **_options: object) -> object:  # type: ignore[override]
            time.sleep(3)
            raise Unreachable("too late", host=HOST)

    outcomes = run(SessionPool(), Slow(HOST), "hosts/test_etcd.py")
    assert outcomes[-1].suite == "session"
    assert outcomes[-1].finding is not None
    assert "did not finish within 1 s" in outcomes[-1].finding.message


def test_a_suite_that_does_not_exist_is_a_failure() -> None:
    outcomes = run(SessionPool(), recorded_host(HOST), "hosts/test_nonsense.py")
    assert [outcome.verdict for outcome in outcomes] == [OutcomeStatus.FAILED]


def test_an_interrupted_pool_starts_no_more_sessions() -> None:
    pool = SessionPool()
    pool.interrupt()
    assert run(pool, recorded_host(HOST), "hosts/test_etcd.py") == []


def test_errors_keep_their_type() -> None:
    ours, theirs = multiprocessing.Pipe()
    connection = FakeConnection(HOST)
    connection.expect("true", "yes")
    connection.expect("lost", error=Unreachable("gone", host=HOST, hint="look"))
    connection.expect("slow", error=CommandFailed("did not end", host=HOST, command="slow"))
    Thread(target=serve_commands, args=({HOST: connection}, ours, {}), daemon=True).start()
    remote = borrow_connections([HOST], [theirs])[HOST]
    assert remote.run("true").text == "yes"
    with pytest.raises(CommandFailed, match="did not end"):
        remote.run_script("slow")
    with pytest.raises(Unreachable, match="gone") as lost:
        remote.run("lost")
    assert lost.value.hint == "look"
    theirs.close()


def test_a_host_is_unreachable_once_the_parent_process_is_gone() -> None:
    ours, theirs = multiprocessing.Pipe()
    ours.close()
    with pytest.raises(Unreachable, match="is gone"):
        borrow_connections([HOST], [theirs])[HOST].run("true")


def test_a_session_queries_a_thousand_hosts() -> None:
    """A new process takes 256 descriptors at most."""

    class Trusting(FakeConnection):
        def run_script(self, script, **_options):
            response = str(time.time()) if "date" in script else "another" if self.name == "w777" else "the same"
            return Result(self.name, script, 0, response.encode(), b"", 0.0)

    hosts = {name: Trusting(name) for name in (HOST, *(f"w{number}" for number in range(1, 1000)))}
    outcomes: list[CaseOutcome] = []
    SessionPool().run(replace(job("cluster/test_hosts.py"), hosts=tuple(hosts)), hosts, outcomes.append)
    assert [outcome.finding.found for outcome in outcomes if outcome.verdict is not OutcomeStatus.PASSED] == [
        "w777: another"
    ] * 2


def test_a_spec_is_pickled_while_another_thread_reads_the_nodes() -> None:
    """The cluster caches the result, and a dictionary cannot be pickled while it grows."""
    sent = replace(job(), cluster=replace(recorded_cluster()))

    class Interrupted(pickle.Pickler):
        def reducer_override(self, value):
            if value is sent.cluster.hosts[0]:
                assert sent.cluster.nodes
            return NotImplemented

    pipe = io.BytesIO()
    Interrupted(pipe).dump(sent)
    assert pickle.loads(pipe.getvalue()) == sent


def test_a_lost_host_times_out_once_and_fails_once() -> None:
    host = recorded_host(HOST, Answer(".", lost=True))
    cluster = recorded_cluster()
    report = verify(cluster, scope(cluster, (HOST,)), {HOST: host}, {}, nullcontext, lambda _: None)
    failures = [(one.subject, one.finding.message) for one in report.outcomes if one.verdict is OutcomeStatus.FAILED]
    assert failures == [(HOST, "the connection was lost")]
    assert [one.verdict for one in report.outcomes if one.suite == "node"] == [OutcomeStatus.SKIPPED] * 6
    assert len(host.commands) == 1


def test_a_host_lost_during_a_comparison_is_recorded_and_not_compared() -> None:
    hosts = {HOST: recorded_host(HOST), "w1": recorded_host("w1", Answer(".", lost=True))}
    pool, outcomes = SessionPool(), []
    pool.run(replace(job("cluster/test_hosts.py"), subject=CLUSTER, hosts=tuple(hosts)), hosts, outcomes.append)
    assert {outcome.verdict for outcome in outcomes} == {OutcomeStatus.PASSED}
    assert list(pool.lost) == ["w1"]


def test_a_session_exits_cleanly_while_another_one_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    pool, read, reads = SessionPool(), forkserver.read_signed, count(1)
    other = Thread(target=run, args=(pool, recorded_host(HOST), "hosts/test_etcd.py"))

    def overtaken(descriptor):
        if next(reads) == 2:  # the exit code, after the process's id
            other.start()
            other.join(1)
        return read(descriptor)

    multiprocessing.active_children()  # the exit codes of earlier tests
    monkeypatch.setattr(forkserver, "read_signed", overtaken)
    outcomes = run(pool, recorded_host(HOST), "hosts/test_etcd.py")
    other.join(60)
    assert [outcome.finding for outcome in outcomes] == [None, None]
