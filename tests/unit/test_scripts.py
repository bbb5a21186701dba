"""The scripts that the Makefile calls."""

import pty
import shutil
import subprocess
from os import close, read
from pathlib import Path

import pytest

SCRIPTS = Path(__file__).parents[2] / "scripts"


def on_a_terminal(command: str) -> str:
    """What a shell command prints there."""
    ours, theirs = pty.openpty()
    with subprocess.Popen(["bash", "-c", command], cwd=SCRIPTS, stdout=theirs):
        close(theirs)
        said = b""
        try:
            while more := read(ours, 1024):
                said += more
        except OSError:  # the other end is closed
            close(ours)
    return said.decode()


def test_who_waits_sees_each_second_how_far_it_is() -> None:
    said = on_a_terminal("(echo '1 of 9: rich'; sleep 2.5) | ./progress installing 'a minute'")
    first, *states = said.replace("\r\033[K", "\n").split("\n")
    assert first.strip() == "installing (usually a minute)"
    assert len({state for state in states if state.endswith(" s  1 of 9: rich")}) >= 2


@pytest.mark.skipif(shutil.which("shellcheck") is None, reason="shellcheck is not installed")
def test_shell_scripts_pass_shellcheck() -> None:
    project = SCRIPTS.parent
    scripts = [path for path in SCRIPTS.iterdir() if path.read_text().startswith("#!/usr/bin/env bash")]
    others = [project / ".ci/run", project / "kbootstrap/artifacts/bundles/install.sh"]
    done = subprocess.run(["shellcheck", *scripts, *others], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
