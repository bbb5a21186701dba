"""The record's copies, and what releases without it have left."""

import json

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.runs import LastLines
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from kbootstrap.pki.paths import ROTATION
from kbootstrap.records.record import RECORD, write_record
from kbootstrap.records.request import Kind
from kbootstrap.records.restore_record import IN_PROGRESS
from kbootstrap.records.unfinished import operation_facts, unfinished_operations
from tests.support.local_host import shell
from tests.support.status.basic import CLUSTER


def host(*runs, files=None):
    entries = (
        {"run": f"r{number}", "at": f"2026-11-2{number}", "who": "anna@ops", "command": command, "outcome": outcome}
        for number, (command, outcome) in enumerate(runs)
    )
    journal = "\n".join(map(json.dumps, entries))
    facts = {one: journal if isinstance(one, LastLines) else ABSENT for one in operation_facts(CLUSTER.hosts[0])}
    return Facts(
        facts | {PathState(path): PathStat("file", content=text.encode()) for path, text in (files or {}).items()}
    )


def recorded(serial, *kinds):
    operations = [{"kind": kind, "arguments": [kind], "added-later": 1} for kind in kinds]
    return host(("reboot", "failed"), files={RECORD.path: json.dumps({"serial": serial, "operations": operations})})


def commands(*hosts):
    return [" ".join(one.arguments) for one in unfinished_operations(dict(enumerate(hosts)))]


def test_the_newest_copy_counts():
    assert commands(recorded(1, "upgrade"), recorded(2), host()) == []
    assert commands(recorded(3, "upgrade"), recorded(2)) == ["upgrade"]


@pytest.mark.parametrize("content", ["", "{", "{}", "[]", '{"serial": 9, "operations": [{"kind": "new"}]}'])
def test_a_damaged_record_is_not_an_empty_one(content):
    damaged = host(files={RECORD.path: content})
    assert [one.kind for one in unfinished_operations({"cp1": damaged, "cp2": host()})] == [Kind.UNKNOWN]
    assert commands(damaged, recorded(1, "patch")) == ["patch"]


@pytest.mark.parametrize(
    ("runs", "expected"),
    [
        ([("upgrade 1.36.4 -> 1.37.1", "interrupted"), ("drill run vip-handover", "ok")], ["upgrade --to 1.37.1"]),
        ([("upgrade 1.36.4 -> 1.37.1", "failed"), ("up", "ok")], []),
        ([("patch --security-only", "started")], ["patch --security-only"]),
        ([("node replace cp3", "failed")], ["node replace cp3"]),
        ([("reset", "interrupted")], []),
        ([("", "failed")], []),
    ],
)
def test_a_released_journal_is_understood(runs, expected):
    assert commands(host(*runs)) == expected


def test_a_released_restore_is_resumed_before_a_rotation():
    files = {
        IN_PROGRESS: '{"backup": "b1", "run": "r1", "began": "2026-11-21", "revision": 7}',
        ROTATION: '{"revision": 2, "stage": "switch", "name": "all", "started": "2026-11-22T10:00:00Z"}',
    }
    assert commands(host(("up", "ok"), files=files)) == ["rotate all", "restore b1 --to 7"]


def test_a_record_is_private_and_creates_no_directory(tmp_path):
    path = tmp_path / "record"
    assert shell(write_record(path, b"$(x) '\n"), "-e").ok
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"$(x) '\n", 0o600)
    assert not shell(write_record(tmp_path / "gone" / "record", b""), "-e").ok
