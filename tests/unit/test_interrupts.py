"""Ctrl-C, with real processes and signals. What hangs would do so for much longer than these tests wait."""

import json
import os
import pickle
import pty
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.ssh.server import make_server, server
from tests.support.waiting import until

__all__ = ["make_server", "server"]

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
SECONDS = 60
ADVICE = "interrupted\n  next: `kbootstrap resume` continues it\n"


@pytest.fixture
def start(tmp_path):
    """Start a command of stuck_cli.py, and return its process once it hangs."""

    def started(*arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE):
        own = {"PYTHONPATH": str(ROOT), "TMPDIR": str(tmp_path), "XDG_STATE_HOME": str(tmp_path), "TERM": "xterm"}
        command = [sys.executable, "-m", "tests.support.stuck_cli", *arguments]
        process = stack.enter_context(
            subprocess.Popen(command, cwd=tmp_path, env=os.environ | own, stdout=stdout, stderr=stderr, text=True)
        )
        stack.callback(process.kill)
        until(lambda: (tmp_path / "ready").exists() or process.poll() is not None)
        return process

    with ExitStack() as stack:
        yield started


def status(pid, field):
    """A field of a process's status; empty if the process is gone."""
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/status").read_text().partition(f"\n{field}:")[2].split()[0]
    return ""


def press_twice(process):
    """Send the second signal as soon as the kernel would not merge it with the first."""
    process.send_signal(signal.SIGINT)
    while int(status(process.pid, "ShdPnd"), 16) & 1 << signal.SIGINT - 1:
        os.sched_yield()
    process.send_signal(signal.SIGINT)


def require_child_ends(directory):
    until(lambda: status(int((directory / "child").read_text()), "State") in ("", "Z"))


@pytest.mark.parametrize("name", ["cleanup", "log_lock", "drill_undo"])
def test_the_second_ends_what_hangs(start, name):
    press_twice(process := start(name))
    _, err = process.communicate(timeout=SECONDS)
    assert (process.returncode, err.endswith(ADVICE)) == (130, True), err


def test_the_second_ends_the_wait_for_threads_at_exit(start):
    process = start("worker")
    process.send_signal(signal.SIGINT)
    assert process.stderr.readline() + process.stderr.readline() == ADVICE
    process.send_signal(signal.SIGINT)
    assert process.wait(SECONDS) == 130


def test_the_second_ends_the_script_and_the_lock_on_a_host(start, server, tmp_path):
    (tmp_path / "server").write_bytes(pickle.dumps(replace(server, process=None)))
    press_twice(process := start("remote_task"))
    _, err = process.communicate(timeout=SECONDS)
    assert (process.returncode, err) == (130, ADVICE)
    subprocess.run(["flock", "--timeout", str(SECONDS), tmp_path / "lock", "true"], check=True)
    require_child_ends(tmp_path)


@pytest.mark.parametrize("name", ["decrypted_backup", "hook", "session"])
def test_no_plaintext_and_no_process_stays(start, tmp_path, name):
    press_twice(process := start(name))
    assert process.wait(SECONDS) == 130
    require_child_ends(tmp_path)
    until(lambda: not [*tmp_path.glob("kbootstrap-*")])


def test_json_ends_with_the_error_while_other_threads_print(start):
    press_twice(process := start("chatter", "--json"))
    out, _ = process.communicate(timeout=SECONDS)
    error = [json.loads(line) for line in out.splitlines()][-1]["error"]
    assert (process.returncode, error["exit_code"], error["code"]) == (130, 130, "interrupted")
    assert error["commands"] == [["resume"]]


def test_a_pipe_that_nobody_reads_does_not_delay_the_exit(start):
    process = start("full_pipe", "--json", stderr=subprocess.STDOUT)
    assert process.stdout.read(1) == "{"
    press_twice(process)
    assert process.wait(SECONDS) == 130


@pytest.mark.parametrize("options", [(), ("--json",)])
def test_the_first_lets_the_running_task_finish_although_it_ends_the_reader(start, tmp_path, options):
    process = start("two_tasks", *options)
    process.stdout.close()
    process.send_signal(signal.SIGINT)
    assert (process.wait(SECONDS), process.stderr.read()) == (130, "" if options else ADVICE)
    assert [(tmp_path / name).exists() for name in ("first", "second")] == [True, False]


def test_the_cursor_is_shown_again(start):
    ours, theirs = pty.openpty()
    process = start("cleanup", stdout=theirs, stderr=theirs)
    os.close(theirs)
    press_twice(process)
    shown = b""
    with os.fdopen(ours, "rb", buffering=0) as terminal, suppress(OSError):  # Linux reports the end as an error
        while chunk := terminal.read(4096):
            shown += chunk
    assert process.wait(SECONDS) == 130
    assert 0 <= shown.rindex(b"\x1b[?25l") < shown.rindex(b"\x1b[?25h") < shown.rindex(b"interrupted")
