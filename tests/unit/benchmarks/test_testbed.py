"""A measured command that hangs ends in an error that names it, not in a traceback."""

from pathlib import Path

import pytest

from benchmarks import testbed
from kbootstrap.errors import CommandFailed


def test_a_command_that_times_out_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(testbed, "TIMEOUT", 0.05)
    with pytest.raises(CommandFailed, match="sleep timed out") as raised:
        testbed.run(["sleep", "60"], cwd=tmp_path)
    assert raised.value.command == "sleep 60"
