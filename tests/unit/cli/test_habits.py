"""CLI conventions familiar from kubectl and terraform, and compatibility with the latest release."""

import io
import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kbootstrap.cli.commands.root import HINTS
from kbootstrap.cli.main import run, whole_command_line
from kbootstrap.cli.terminal.output import Output
from tests.support.inventories import BASE

RELEASED = Path(__file__).with_name("released.txt").read_text().splitlines()
"""Each command of the latest release with its arguments and options: `=` takes a value."""


def commands(command: object, path: tuple[str, ...] = ()) -> Iterator[tuple[str, object]]:
    """Yield all visible commands with their full names."""
    inner = getattr(command, "commands", None)
    if inner is None:
        yield " ".join(path), command
    for name, one in (inner or {}).items():
        if not one.hidden:
            yield from commands(one, (*path, name))


COMMANDS = dict(commands(whole_command_line()))


@pytest.mark.parametrize("line", RELEASED)
def test_released_commands_and_flags_still_exist(line: str) -> None:
    name, _, words = line.partition(" : ")
    there = set()
    for parameter in COMMANDS[name].params:
        if parameter.param_type_name == "argument":
            there.add(f"<{parameter.name}>")
        else:
            there |= {
                f"{one}{'' if parameter.is_flag else '='}" for one in (*parameter.opts, *parameter.secondary_opts)
            }
    assert set(words.split()) <= there


@pytest.mark.parametrize("words", [[], ["node"]])
def test_without_a_command_there_is_help(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run(words) in (0, 64)
    output = capsys.readouterr().out
    assert ("Commands:" if words else "Back up and recover:") in output
    assert words or all(option in output for option in ("--version", "--install-completion", "--show-completion"))


@pytest.mark.parametrize("name", COMMANDS)
def test_help(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run([*name.split(), "-h"]) == 0
    output = capsys.readouterr().out
    assert "\n  Exit codes: 0 success, 1 failure, " in output
    assert "bool>" not in output
    assert max(map(len, output.splitlines())) <= 80
    assert run(["help", *name.split()]) == 0
    assert capsys.readouterr().out == output


@pytest.mark.parametrize("group", ["", *sorted({name.split()[0] for name in COMMANDS if " " in name})])
def test_command_summaries_are_not_truncated(group: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run([*group.split(), "-h"]) == 0
    assert "..." not in capsys.readouterr().out.partition("Options:")[2]


def test_help_shows_defaults(capsys: pytest.CaptureFixture[str]) -> None:
    run(["kubeconfig", "-h"])
    output = " ".join(capsys.readouterr().out.split())
    for default in ("NAME.kubeconfig", "kubernetes-admin", "365d"):
        assert f"[default: {default}]" in output


@pytest.mark.parametrize("word", HINTS)
def test_verbs_of_other_tools_print_a_hint(word: str, capsys: pytest.CaptureFixture[str]) -> None:
    for more in ([], ["-f", "x.yml", "--yes"], ["--help"]):
        assert run([*word.split(), *more]) == 64
        output = capsys.readouterr()
        assert not output.out
        assert re.fullmatch(rf"unknown command `kbootstrap {word}`: .*`kbootstrap [a-z ]+`.*\n", output.err)


def test_the_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert (run(["version"]), run(["--version"])) == (0, 0)
    first, second = capsys.readouterr().out.splitlines()
    assert first == second
    assert first.startswith("kbootstrap 0.")


def test_python_runs_the_package() -> None:
    done = subprocess.run([sys.executable, "-m", "kbootstrap", "help", "nothing"], capture_output=True, check=False)
    assert (done.returncode, done.stdout) == (64, b"")


def test_help_for_an_unknown_command_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["help", "nothing"]) == 64
    assert "No such command 'nothing'" in capsys.readouterr().err


def test_bash_completes_commands(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("_KBOOTSTRAP_COMPLETE", "")
    with pytest.raises(SystemExit) as ended:
        run(["completion", "bash"])
    assert not ended.value.code
    script = capsys.readouterr().out
    assert "complete -o default -F _kbootstrap_completion kbootstrap" in script
    assert subprocess.run(["bash", "-n"], input=script, text=True, check=False).returncode == 0
    for name, value in {
        "COMP_WORDS": "kbootstrap pre",
        "COMP_CWORD": "1",
        "_KBOOTSTRAP_COMPLETE": "complete_bash",
    }.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(SystemExit):
        run([])
    assert capsys.readouterr().out.strip() == "preflight"


def set_stdin(monkeypatch: pytest.MonkeyPatch, text: bytes) -> None:
    """Put an inventory on standard input."""
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text)))


def test_inventory_from_the_environment_variable(
    inventory: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("KBOOTSTRAP_INVENTORY", inventory)
    assert run(["validate"]) == 0
    assert f"{inventory} is valid" in capsys.readouterr().out
    assert run(["validate", "-i", str(tmp_path / "none.yml")]) == 3
    assert "none.yml: there is no such file" in capsys.readouterr().err


def test_an_inventory_from_standard_input(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    text = f"{BASE}ssh: {{identity_file: keys/mine}}\n"
    set_stdin(monkeypatch, text.encode())
    assert run(["validate", "-i", "-"]) == 3
    assert f"{tmp_path}/keys/mine" in capsys.readouterr().err
    Path("keys").mkdir()
    Path("keys/mine").write_text("")
    set_stdin(monkeypatch, b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode())
    assert run(["validate", "-i", "-"]) == 0
    assert "standard input is valid" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("text", "output"),
    [
        (b"", "the file is empty"),
        (b"\xff\xfe\x00", "is not UTF-8"),
        (b"#" * (2**21 + 1), "is larger than 2 MiB"),
        (b"foo: 1\n", "standard input is not a valid inventory"),
    ],
)
def test_invalid_standard_input_is_rejected(
    text: bytes, output: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    set_stdin(monkeypatch, text)
    assert run(["drill", "list", "-i", "-"]) == 3
    assert output in capsys.readouterr().err


def test_a_hint_is_printed_once(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    set_stdin(monkeypatch, b"")
    assert run(["validate", "-i", "-"]) == 3
    assert capsys.readouterr().err.count("kbootstrap init") == 1


@pytest.mark.parametrize(
    ("words", "output"),
    [
        ("reset", "cannot prompt while reading the inventory from standard input"),
        ("unlock", "pass --yes"),
        ("node remove w1 --yes", "--keep-inventory"),
        ("node replace w1", "cannot prompt"),
        ("upgrade", "--keep-inventory"),
        ("backup schedule daily", "this command needs an inventory file"),
        ("backup runbook", "this command needs an inventory file"),
        ("drill schedule weekly", "this command needs an inventory file"),
    ],
)
def test_commands_that_cannot_use_standard_input(
    words: str, output: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    set_stdin(monkeypatch, BASE.encode())
    assert run([*words.split(), "-i", "-"]) == 3
    assert output in capsys.readouterr().err


def test_a_new_inventory_to_standard_output(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(["init", "-i", "-"]) == 0
    output = capsys.readouterr()
    assert "add your hosts' addresses" in output.err
    assert not [*tmp_path.iterdir()]
    set_stdin(monkeypatch, output.out.encode())
    assert run(["validate", "-i", "-"]) == 0


@pytest.mark.parametrize("words", [["-q", "init"], ["init", "-q"], ["init", "--quiet"]])
def test_quiet(
    words: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run([*words, "-i", "quiet.yml"]) == 0
    (line,) = capsys.readouterr().out.splitlines()
    assert line.startswith("quiet.yml: cluster demo")
    assert run(["init", "-i", "loud.yml"]) == 0
    assert len(capsys.readouterr().out.splitlines()) == 3


@pytest.mark.parametrize("words", [["--no-color", "version"], ["version", "--no-color"]])
def test_no_color(words: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_COLOR", "0")  # so that monkeypatch restores it afterward
    monkeypatch.delenv("NO_COLOR")
    assert not Output().no_color
    assert run(words) == 0
    assert os.environ["NO_COLOR"] == "1"
    assert Output().no_color


def test_these_tests_cannot_connect_to_a_host() -> None:
    with socket.create_server(("127.0.0.1", 0)) as own, pytest.raises(AssertionError, match="wanted to connect"):
        socket.create_connection(own.getsockname())
