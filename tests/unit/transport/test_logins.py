"""Unusual logins against a real OpenSSH server: other shells, profiles that print, forced commands."""

import shlex
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.engine import lock
from kbootstrap.errors import Locked, Unreachable
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.transport import process
from kbootstrap.transport.channel import OrderedChannel
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.ssh import connect
from tests.support.ssh.server import Server

NOISE = "echo hello; printf 'no line break'; echo 'a warning' >&2; printf 'nor here' >&2"
ODD = "!! a 'quoted' \\ line\\n $HOME * \"x\"\n  and  a second one!\n"


def login(make_server: Callable[..., Server], tmp_path: Path, text: str) -> Connection:
    """A connection to a server that runs this script for every command; the command is in SSH_ORIGINAL_COMMAND."""
    script = tmp_path / "forced"
    script.write_text(f"#!/bin/bash\n{text}\n")
    script.chmod(0o755)
    return connect(make_server(ForceCommand=str(script)).host())


SHELLS = {
    shell: f'exec {shell} -c "$SSH_ORIGINAL_COMMAND"'
    for shell in ("sh", "bash", "zsh", "fish", "tcsh", "busybox ash", "bash --posix -xv")
}
WRAPPERS = {
    "split": "eval $SSH_ORIGINAL_COMMAND",
    "talks": f'{NOISE}; bash -c "$SSH_ORIGINAL_COMMAND"; {NOISE}; exit 0',
    "logs": 'echo "$SSH_ORIGINAL_COMMAND" | tee /dev/stderr; eval "$SSH_ORIGINAL_COMMAND"; echo ended >&2',
}


@pytest.fixture(params=[*SHELLS, *WRAPPERS, "profile"])
def connection(
    request: pytest.FixtureRequest, make_server: Callable[..., Server], tmp_path: Path
) -> Iterator[Connection]:
    """A connection through each kind of login that runs commands."""
    if request.param == "profile":
        (tmp_path / ".bashrc").write_text(f"{NOISE}\nset -x\n")
        opened = connect(make_server(SetEnv=f"SHLVL=0 HOME={tmp_path}").host())
    else:
        if shutil.which(request.param.split()[0]) is None and request.param in SHELLS:
            pytest.skip(f"there is no {request.param} here")
        opened = login(make_server, tmp_path, (SHELLS | WRAPPERS)[request.param])
    yield opened
    opened.close()


def test_command_output_is_separated_from_login_output(connection: Connection, tmp_path: Path) -> None:
    result = connection.run(f"printf %s {shlex.quote(ODD)}; echo wrong >&2; exit 3")
    assert (result.stdout, result.stderr, result.exit_code) == (ODD.encode(), b"wrong\n", 3)
    assert connection.run("cat; exit 4", stdin=ODD.encode()).stdout == ODD.encode()
    lines: list[str] = []
    assert connection.run_script("echo one\necho two\nfalse", on_line=lines.append).exit_code == 1
    assert lines == ["one", "two"]
    assert connection.run("true").stdout == b""
    file = tmp_path / "it's a file!"
    connection.put(ODD.encode(), str(file))
    assert connection.get(str(file)) == ODD.encode()
    connection.put_file(str(file), f"{file} 2")
    assert connection.get(f"{file} 2") == ODD.encode()
    with connection.hold("echo 'held!'; cat") as answer:
        assert answer == "held!"
    with connection.hold("true") as answer:
        assert answer == ""


def test_facts_and_the_lock_work_with_any_login(
    connection: Connection, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = PathState(PurePosixPath(tmp_path / "file"))
    Path(file.path).write_text(ODD)
    assert read_facts(connection, (file,))[file].content == ODD.encode()
    monkeypatch.setattr(lock, "RELEASE_SECONDS", 0)
    monkeypatch.setattr(lock, "LOCK_FILE", f"{tmp_path}/run/lock")
    monkeypatch.setattr(lock, "OWNER_FILE", f"{tmp_path}/run/lock.json")
    with (
        lock.hold_lock({"cp1": connection}, lock.new_owner("up")),
        pytest.raises(Locked, match="is running `up`"),
        lock.hold_lock({"cp1": connection}, lock.new_owner("upgrade")),
    ):
        pass


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('exec rbash -c "$SSH_ORIGINAL_COMMAND"', "restricted"),
        ('exec /usr/sbin/nologin -c "$SSH_ORIGINAL_COMMAND"', "not available"),
        ("echo Only SFTP here.; exit 0", "Only SFTP here."),
        ("echo Connecting ...; sleep 30", "Connecting ..."),
        ("echo Your password has expired. >&2; exit 1", "has expired"),
    ],
)
def test_a_login_that_runs_no_commands_is_reported(
    make_server: Callable[..., Server], tmp_path: Path, text: str, message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(process, "STOPPING_SECONDS", 0.5)
    opened = login(make_server, tmp_path, text)
    for way in (lambda: opened.run("true", timeout=2), lambda: opened.hold("echo", timeout=2).__enter__()):
        with pytest.raises(Unreachable, match="does not run commands") as caught:
            way()
        assert message in (caught.value.output or "")
        assert "passwd" in (caught.value.hint or "")
    opened.close()


def test_a_login_that_exits_before_any_input_is_reported(
    make_server: Callable[..., Server], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened = login(make_server, tmp_path, "echo Only SFTP here.; exit 0")
    begin = OrderedChannel.exec_command

    def and_wait(channel: OrderedChannel, line: str) -> None:
        begin(channel, line)
        assert channel.status_event.wait(5)
        time.sleep(0.2)  # until it is closed

    monkeypatch.setattr(OrderedChannel, "exec_command", and_wait)
    for way in (lambda: opened.run("true", timeout=2), lambda: opened.hold("echo", timeout=2).__enter__()):
        with pytest.raises(Unreachable, match="does not run commands"):
            way()
    opened.close()
