"""The run log, with a real OpenSSH server."""

import stat
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.runner import Runner
from kbootstrap.errors import CommandFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.runs import LastLines
from kbootstrap.facts.system.boot import RebootDue
from kbootstrap.facts.system.paths import PathState
from kbootstrap.shell import Script
from kbootstrap.steps.step import Change, write_file
from kbootstrap.transport import log
from kbootstrap.transport.connection import Connection
from tests.support.local_host import GROUP, USER


def test_commands_are_logged_without_payloads(connection: Connection, tmp_path: Path) -> None:
    """No pattern matches the canary, so only the choice of what is logged keeps it out."""
    key = tmp_path / "key"
    changes = (
        Change("write the key", Script(write_file(PurePosixPath(key), b"canary\n", 0o600, USER, GROUP)), ""),
        Change("start etcd", Script("echo starting; echo 'bad password=canary' >&2; exit 3"), ""),
    )
    plan = Plan(Playbook(name="some", phases=(Phase(phase="etcd"),)), (Task("etcd", "cp1", changes),))
    with log.logged_run("header") as run:
        log.open_log_file(tmp_path / "logs")
        with pytest.raises(CommandFailed):
            Runner(plan, {"cp1": connection}, lambda *_: Script(), lambda _: (), lambda _: None).run()
        last_line = LastLines(str(key), 1)
        assert read_facts(connection, [last_line])[last_line] == "canary\n"
        assert connection.get(str(key)) == b"canary\n"
        connection.put(b"canary", str(key))
        assert connection.run("tr a-z a-z", stdin=b"canary").text == "canary"
        with pytest.raises(CommandFailed):
            connection.run_script("echo canary; sleep 30", timeout=1)
        connection.run("printf 'vis\\033%s' ible")
    text = run.path.read_text()
    assert "canary" not in text
    assert "Y2FuYXJ5" not in text
    for expected in ("cp1: exit code 3 after", "could not start etcd", "starting", "bad password=***", "timed out"):
        assert expected in text
    assert text.endswith("stdout:\n    visible\n")
    assert stat.S_IMODE(run.path.stat().st_mode) == 0o600


def test_debug_shows_only_facts_without_secrets(connection: Connection, tmp_path: Path, capsys) -> None:
    key = tmp_path / "key"
    key.write_text("canary")
    with log.logged_run("header"):
        log.enable_debug()
        read_facts(connection, [PathState(PurePosixPath(key)), RebootDue()])
    text = capsys.readouterr().err
    assert "read facts: PathState, RebootDue" in text
    assert "\n    run=" in text
    assert "bytes, not logged" in text.partition("fact PathState")[2].splitlines()[1]


def test_a_secret_is_not_cut_off_its_name() -> None:
    output = b"password=" + b"x" * log.OUTPUT_BYTES + b"\nlast line"
    assert log.excerpt("stderr", output) == "\nstderr (4106 earlier bytes omitted):\nlast line"


def test_size_and_number_of_files_are_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "FILE_BYTES", 1000)
    monkeypatch.setattr(log, "KEPT_FILES", 2)
    for number in range(5):
        (tmp_path / f"{number:04}.log").touch()
    with log.logged_run("header") as run:
        log.open_log_file(tmp_path)
        for number in range(500):
            log.LOG.info("line %d", number)
    names = ["0003.log", "0004.log", run.path.name, f"{run.path.name}.1"]
    assert sorted(path.name for path in tmp_path.iterdir()) == names
    assert all(path.stat().st_size <= 1000 for path in tmp_path.iterdir())
    assert run.path.read_text().endswith("line 499\n")


def test_an_unwritable_log_stops_nothing(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "file").touch()
    with log.logged_run("header") as run:
        log.open_log_file(tmp_path / "file" / "logs")
        log.LOG.info("line")
    assert run.path is None
    assert capsys.readouterr() == ("", "")
