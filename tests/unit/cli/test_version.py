"""`--version` names the commit of a checkout or of an installation from Git."""

import json
from types import SimpleNamespace

import pytest

import kbootstrap
from kbootstrap.cli.terminal import version


@pytest.mark.parametrize(
    ("origin", "suffix"),
    [
        (json.dumps({"vcs_info": {"vcs": "git", "commit_id": "0123456789abcdef"}}), " (commit 01234567)"),
        (json.dumps({"dir_info": {}}), ""),
        ("not JSON", ""),
        (None, ""),
    ],
)
def test_the_commit_comes_from_pips_record(origin, suffix, tmp_path, monkeypatch):
    monkeypatch.setattr(kbootstrap, "__file__", str(tmp_path / "kbootstrap" / "__init__.py"))
    monkeypatch.setattr(
        "kbootstrap.cli.terminal.version.distribution", lambda _name: SimpleNamespace(read_text=lambda _file: origin)
    )
    assert version.version_line() == f"kbootstrap {kbootstrap.__version__}{suffix}"
