"""The user's data within a directory that a reset wipes: `validate` refuses it, and other commands warn."""

from pathlib import Path

import pytest

from kbootstrap.cli.arguments.options import read_inventory
from kbootstrap.cli.main import run
from kbootstrap.events import Event, Note
from tests.support.inventories import BASE, KEY

pytestmark = pytest.mark.parametrize(
    "section",
    [
        "addons: {local-path: {path: PATH}}\n",
        f"backup: {{recipients: [{KEY}], targets: {{nas: {{type: local, path: PATH}}}}}}\n",
    ],
    ids=["volumes", "target"],
)
WIPED = pytest.mark.parametrize("directory", ["/var/lib/kubelet", "/var/lib/etcd"])


@WIPED
def test_validate_refuses_it(inventory: str, section: str, directory: str, capsys) -> None:
    Path(inventory).write_text(BASE + section.replace("PATH", f"{directory}/mine"))
    assert run(["validate", "-i", inventory]) == 3
    assert f"{directory}/mine is within {directory}," in " ".join(capsys.readouterr().err.split())


@WIPED
def test_other_commands_only_warn(inventory: str, section: str, directory: str) -> None:
    Path(inventory).write_text(BASE + section.replace("PATH", f"{directory}/mine"))
    events: list[Event] = []
    read_inventory(Path(inventory), local=True, emit=events.append)
    notes = [event for event in events if isinstance(event, Note) and f"is within {directory}," in event.text]
    assert [note.level for note in notes] == ["warning"]


@pytest.mark.parametrize("path", ["/srv/mine", "/var/lib/etcd-mine"])
def test_a_directory_of_its_own_is_valid(inventory: str, section: str, path: str, capsys) -> None:
    Path(inventory).write_text(BASE + section.replace("PATH", path))
    assert run(["validate", "-i", inventory]) == 0
    assert "is within" not in "".join(capsys.readouterr())
