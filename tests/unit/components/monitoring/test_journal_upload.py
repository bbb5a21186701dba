"""The script that sends a host's journal, with stand-ins for journalctl and curl."""

import os
import subprocess

import pytest

from kbootstrap.components.shell.scripts import install_script

STUBS = {
    # Like the real one, it prints the entries after the cursor, or else the last ones, and then writes the cursor.
    "journalctl": """
        lines=${3#*=} file=${4#*=}; last=$(cat "$file"); first=$((${last:-$((7 - lines))} + 1))
        for entry in $(seq "$first" 7 | head -n "$lines"); do echo "__CURSOR=$entry"; printf %s "$entry" >"$file"; done
    """,
    "curl": """
        echo "$*" >>arguments; cat >header
        [ ! -e down ] || exit 22
        for word; do case $word in @/*) cat "${word#@}" >>received ;; esac; done
    """,
    "sleep": "kill $PPID",
}


@pytest.fixture
def upload(tmp_path):
    """A function that runs the script up to its first pause, and returns the entries that the cluster has."""
    variables = dict.fromkeys(("url", "certificate", "key", "ca"), "x") | {"header": "X-Token", "state": "state"}
    files = install_script(tmp_path / "journal-upload", **variables, batch_entries=2, seconds=60, pause=5)
    scripts = {file.path: file.content.decode() for file in files}
    for path, text in (scripts | {tmp_path / name: f"#!/bin/sh\n{text}" for name, text in STUBS.items()}).items():
        path.write_text(text)
        path.chmod(0o755)
    (tmp_path / "received").touch()

    def run():
        environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "SENDER_TOKEN": "s3cret", "TMPDIR": str(tmp_path)}
        subprocess.run([tmp_path / "journal-upload"], cwd=tmp_path, env=environment, timeout=60, check=False)
        return (tmp_path / "received").read_text().replace("__CURSOR=", "").split()

    return run


def test_the_first_upload_has_the_last_entries_and_hides_its_token(upload, tmp_path):
    assert upload() == upload() == ["6", "7"]
    assert (tmp_path / "header").read_text() == "X-Token: Bearer s3cret\n"
    assert "s3cret" not in (tmp_path / "arguments").read_text()


def test_it_goes_on_from_the_state_of_systemd_journal_upload_after_an_outage(upload, tmp_path):
    (tmp_path / "state").write_text("# This is private data. Do not parse.\nLAST_CURSOR=2\n")
    (tmp_path / "down").touch()
    assert upload() == []
    (tmp_path / "down").unlink()
    assert upload() == ["3", "4", "5", "6", "7"]
