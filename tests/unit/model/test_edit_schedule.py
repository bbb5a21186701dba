"""Setting the backup schedule in a user's inventory file."""

from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.model.yaml.edit import with_schedule

NEW = "*-*-* 00/6:00:00"


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "inventory.yml"


@pytest.mark.parametrize(
    ("was", "now"),
    [
        ("backup:\n  schedule: hourly\n", f"backup:\n  schedule: '{NEW}'\n"),
        ("backup:\n  schedule: '*:0/5' # often\n", f"backup:\n  schedule: '{NEW}' # often\n"),
        ('backup:\n  schedule:   "daily"\r\n  keep: {}\r\n', f"backup:\n  schedule: '{NEW}'\r\n  keep: {{}}\r\n"),
        ("backup:\n  schedule:\n  keep: {}\n", f"backup:\n  schedule: '{NEW}'\n  keep: {{}}\n"),
        (
            "backup: # ours\n    keep:\n      last: 3\n",
            f"backup: # ours\n    schedule: '{NEW}'\n    keep:\n      last: 3\n",
        ),
        ("backup:\r\n  keep: {}\r\n", f"backup:\r\n  schedule: '{NEW}'\r\n  keep: {{}}\r\n"),
    ],
)
def test_rest_of_the_file_is_unchanged(was: str, now: str, file: Path) -> None:
    file.write_bytes(was.encode())
    assert with_schedule(file, NEW) == now
    file.write_bytes(now.encode())
    assert with_schedule(file, NEW) is None


@pytest.mark.parametrize(
    ("was", "now"),
    [
        ("backup:\n  schedule: hourly\n  keep: {last: 3}\n", "backup:\n  schedule: off\n  keep: {last: 3}\n"),
        ("backup:\n  keep: {last: 3}\n", "backup:\n  schedule: off\n  keep: {last: 3}\n"),
        ("backup:\nhosts: {}\n", "backup:\n  schedule: off\nhosts: {}\n"),
        ("a: 1\r\nhosts: {}\r\n...\r\n", "a: 1\r\nbackup:\r\n  schedule: off\r\nhosts: {}\r\n...\r\n"),
        ("backup:\n  schedule: null\n", "backup:\n  schedule: off\n"),
        ("backup:\n  schedule: off\n", None),
    ],
)
def test_off_is_written_out(was: str, now: str | None, file: Path) -> None:
    file.write_bytes(was.encode())
    assert with_schedule(file, None) == now


@pytest.mark.parametrize(
    "text", ["a: 1\n", "backup: {schedule: hourly}\n", "backup: {keep: {}}\n", "backup:\n  schedule: &often hourly\n"]
)
def test_schedule_without_its_own_line_is_rejected(text: str, file: Path) -> None:
    file.write_text(text)
    with pytest.raises(InvalidInput):
        with_schedule(file, NEW)
    assert file.read_text() == text
