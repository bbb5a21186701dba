"""Parsing of real host output into timeline events."""

import re
import subprocess
from types import SimpleNamespace

import pytest

from kbootstrap.drills.model.timeline import Timeline
from kbootstrap.drills.results.result import EventKind
from kbootstrap.drills.run.monitor import READY, EventParser, monitoring, script
from kbootstrap.events import Event, ignore
from kbootstrap.shell import Script
from tests.support.fakes import FakeConnection

VIP = "198.18.50.100"
TAKEN = "2: eth0    inet 198.18.50.100/32 scope global eth0\\       valid_lft forever preferred_lft forever"
OTHER = "2: eth0    inet 198.18.50.11/24 scope global eth0\\       valid_lft forever preferred_lft forever"
ELECTED = (
    '{"level":"info","ts":"2026-11-21T10:00:52.412101Z","logger":"raft","caller":"v3/raft.go:1",'
    '"msg":"raft.node: 1f2e3d elected leader 9a8b7c at term 7"}'
)
LEASE = 'I1121 10:12:02.1 47 leaderelection.go:272] "Successfully acquired lease" lock="kube-system/kube-scheduler"'
OLD_LEASE = "I1121 10:12:02.1 47 leaderelection.go:258] successfully acquired lease kube-system/kube-controller-manager"
UNREADY = "198.18.50.12 is unready: /readyz says 500"


def parse(line: str) -> tuple[list[tuple[EventKind, str]], set[str]]:
    timeline = Timeline(ignore)
    holders: set[str] = {"cp1"}

    def hold(host: str, has: bool) -> None:
        (holders.add if has else holders.discard)(host)

    parser_for = EventParser("cp1", VIP, {"9a8b7c": "cp3"}, {"198.18.50.12": "cp2"}, timeline, hold)
    parser_for.parse(line)
    return [(moment.kind, moment.text) for moment in timeline.moments()], holders


@pytest.mark.parametrize(
    ("line", "kind", "text"),
    [
        (TAKEN, EventKind.VIP_MOVED, "the VIP is on cp1"),
        (f"Deleted {TAKEN}", EventKind.NOTE, "cp1 released the VIP"),
        (ELECTED, EventKind.LEADER, "etcd follows cp3 (term 7)"),
        (LEASE, EventKind.LEADER, "kube-scheduler leads here"),
        (OLD_LEASE, EventKind.LEADER, "kube-controller-manager leads here"),
        (UNREADY, EventKind.DETECTED, "the proxy skips the apiserver of cp2: /readyz says 500"),
        (
            "198.18.50.12 is gone, connections ended: 7",
            EventKind.NOTE,
            "connections to the apiserver of cp2 closed by the proxy: 7",
        ),
        (
            "198.18.50.12 does not recover, connections ended: 3",
            EventKind.NOTE,
            "connections to the apiserver of cp2 closed by the proxy: 3",
        ),
        ("198.18.50.12 is ready", EventKind.NOTE, "the proxy uses the apiserver of cp2 again"),
    ],
)
def test_lines_become_timeline_events(line: str, kind: EventKind, text: str) -> None:
    assert parse(line)[0] == [(kind, text)]


@pytest.mark.parametrize("line", ["", OTHER, f"Deleted {OTHER}", "Started etcd.service - etcd.", "nonsense is unready"])
def test_other_lines_are_ignored(line: str) -> None:
    assert parse(line)[0] == []


def test_the_vip_holder_is_tracked() -> None:
    assert parse(TAKEN)[1] == {"cp1"}
    assert parse(f"Deleted {TAKEN}")[1] == set()


def test_hosts_are_monitored_while_the_context_is_open() -> None:
    events: list[Event] = []
    timeline = Timeline(events.append)

    def parser_for(host: str) -> EventParser:
        return EventParser(host, VIP, {}, {}, timeline, lambda _host, _has: None)

    host = FakeConnection("cp1")
    host.expect(matching("ip -4 -oneline monitor"), f"{READY}\n{TAKEN}\n")
    host.expect(matching("echo 1<>"))
    with monitoring({"cp1": host}, "run", 60.0, parser_for):
        pass
    assert [moment.text for moment in timeline.moments()] == ["the VIP is on cp1"]
    assert host.commands[-1].endswith("echo 1<>/run/kbootstrap/lookout-run")


@pytest.mark.slow
def test_no_stream_outlives_the_monitor(tmp_path) -> None:
    fifo, layout = (
        tmp_path / "fifo",
        SimpleNamespace(follow_logs=lambda _: [Script("sh -c 'echo log; exec sleep 120'")]),
    )
    with subprocess.Popen(["sh", "-c", script(str(fifo), 120, layout)], stdout=subprocess.PIPE, text=True) as shell:
        assert "log\n" in shell.stdout
        fifo.write_text("\n")
        shell.communicate(timeout=60)  # a remaining stream would keep stdout open
    assert not fifo.exists()


def matching(words: str) -> re.Pattern[str]:
    return re.compile(f"(?s).*{re.escape(words)}.*")
