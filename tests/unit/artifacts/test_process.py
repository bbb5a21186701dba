"""The error that is shown when a local tool fails."""

import os
import subprocess
import time
from pathlib import Path

import pytest

from kbootstrap.artifacts.process import run_tool
from kbootstrap.errors import ArtifactError


@pytest.mark.parametrize(("errors_on_stdout", "shown"), [(False, ["cause"]), (True, ["data", "cause"])])
def test_stdout_is_shown_only_for_tools_that_report_errors_there(
    tmp_path: Path, errors_on_stdout: bool, shown: list[str]
) -> None:
    failing = ["sh", "-c", "echo data; echo cause >&2; exit 1"]
    with pytest.raises(ArtifactError) as caught:
        run_tool(failing, tmp_path, os.environ, 30, subject="tool", errors_on_stdout=errors_on_stdout)
    assert (caught.value.output or "").split() == shown


def test_a_timeout_is_named_although_the_timer_has_not_returned(tmp_path, monkeypatch):
    kill = subprocess.Popen.kill
    monkeypatch.setattr(subprocess.Popen, "kill", lambda process: (kill(process), time.sleep(0.2)))
    with pytest.raises(ArtifactError, match="took longer than"):
        run_tool(["sleep", "60"], tmp_path, os.environ, 0.01, subject="tool")
