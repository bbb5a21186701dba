"""`lab` deletes and replaces only what belongs to a lab. No test here creates or removes one."""

from pathlib import Path

import pytest

from kbootstrap.cli.main import run
from kbootstrap.lab.lab import Lab
from kbootstrap.lab.spec import LabSpec


@pytest.fixture(autouse=True)
def calls(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[str]:
    """The labs that were created and removed."""
    made: list[str] = []

    def up(spec: LabSpec, _emit: object) -> Lab:
        made.append(f"up {spec.name}")
        return Lab(spec.name)

    monkeypatch.setattr(Lab, "up", up)
    monkeypatch.setattr(Lab, "down", lambda lab, _emit: made.append(f"down {lab.name}"))
    monkeypatch.setattr(Lab, "emulates", lambda _lab: False)
    monkeypatch.chdir(tmp_path)
    return made


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", "lab\n", "container-0123456789abcdef"])
def test_down_accepts_only_the_name_of_a_lab(name: str, calls: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["lab", "down", "--name", name]) == 3
    assert "is not the name of a lab" in capsys.readouterr().err
    assert run(["lab", "down", "--name", "lab-2"]) == 0
    assert calls == ["down lab-2"]


def test_up_does_not_replace_the_inventory_of_a_real_cluster(inventory: str, calls: list[str]) -> None:
    before = Path(inventory).read_text()
    assert run(["lab", "up", "--inventory", inventory]) == 3
    assert (Path(inventory).read_text(), calls) == (before, [])


def test_up_keeps_the_edits_of_a_lab_inventory(capsys: pytest.CaptureFixture[str]) -> None:
    file, command = Path("lab.yml"), ["lab", "up", "--inventory", "lab.yml"]
    assert (run(command), run(command)) == (0, 0)
    assert not [*Path().glob("*.replaced*")]
    generated = file.read_text()
    file.write_text(edited := f"{generated}addons: {{local-path: {{}}}}\n")
    assert run(command) == 0
    assert (file.read_text(), Path("lab.yml.replaced").read_text()) == (generated, edited)
    assert "is now lab.yml.replaced" in capsys.readouterr().out
