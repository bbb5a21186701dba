"""A file that kbootstrap replaces is saved once, and comes back."""

from dataclasses import replace
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.facts.system.paths import MARK
from kbootstrap.steps.deletion import Pattern
from kbootstrap.steps.file import File, Link
from kbootstrap.steps.originals import restore_originals
from tests.support.local_host import GROUP, USER, due, make, shell

OURS = f"# {MARK}\n".encode()


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "kubectl"


def own_file(path: Path) -> File:
    return File(PurePosixPath(path), OURS, 0o644, USER, GROUP, may_be_taken=True)


def own_link(path: Path, version: str = "1") -> Link:
    return Link(PurePosixPath(path), f"{path.parent}/kbootstrap/{version}", may_be_taken=True)


def saved(path: Path) -> list[Path]:
    return sorted(path.parent.glob("*.before-kbootstrap*"))


def restore(path: Path) -> None:
    result = shell(restore_originals([Pattern(path.parent / "*")]), "-eu")
    assert result.ok, result.errors


@pytest.mark.parametrize("own", [own_file, own_link])
def test_the_original_is_saved_and_comes_back(path: Path, own) -> None:
    path.write_text("theirs")
    path.chmod(0o750)
    assert f"the existing file is saved as {path}.before-kbootstrap" in make(own(path)).diff
    assert due(own(path)) is None
    assert [file.name for file in saved(path)] == ["kubectl.before-kbootstrap"]
    path.unlink()
    restore(path)
    assert (path.read_text(), path.stat().st_mode & 0o777, saved(path)) == ("theirs", 0o750, [])


@pytest.mark.parametrize("own", [own_file, own_link])
def test_a_link_is_saved_as_a_link(path: Path, own) -> None:
    path.symlink_to("elsewhere")
    make(own(path))
    path.unlink()
    restore(path)
    assert path.readlink() == Path("elsewhere")


def test_a_later_file_does_not_overwrite_the_original(path: Path) -> None:
    for content in ("first", "second"):
        path.write_text(content)
        make(own_file(path))
    assert [file.read_text() for file in saved(path)] == ["first", "second"]
    path.unlink()
    restore(path)
    assert path.read_text() == "first"
    assert [file.read_text() for file in saved(path)] == ["second"]


def test_our_own_file_is_not_saved(path: Path) -> None:
    make(own_file(path))
    make(replace(own_file(path), content=OURS + b"newer\n"))
    make(own_link(path))
    make(own_link(path, "2"))
    assert saved(path) == []


def test_a_file_is_saved_only_where_the_path_may_be_taken(path: Path) -> None:
    path.write_text("an earlier version")
    make(replace(own_file(path), may_be_taken=False))
    assert saved(path) == []


def test_the_original_does_not_replace_a_file_that_has_taken_its_place(path: Path) -> None:
    path.write_text("first")
    make(own_file(path))
    path.write_text("second")
    restore(path)
    assert [file.read_text() for file in (path, *saved(path))] == ["second", "first"]
