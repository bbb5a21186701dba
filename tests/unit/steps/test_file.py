"""Files, directories and links: each step's script produces the state that the step describes."""

import subprocess
from collections.abc import Callable
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import PathStat, PathState
from kbootstrap.steps.file import Absent, Directory, File, Link
from kbootstrap.steps.step import MASKED, REPLACED, Step
from tests.support.local_host import GROUP, USER, due, make

SECRET = "correct horse battery staple"


def at(path: Path) -> PurePosixPath:
    return PurePosixPath(path)


def file(path: Path, content: bytes = b"one\ntwo\n", mode: int = 0o640, *, secret: bool = False) -> File:
    return File(at(path), content, mode, USER, GROUP, secret)


STEPS: list[Callable[[Path], Step]] = [
    lambda directory: file(directory / "new" / "it's a file"),
    lambda directory: file(directory / "binary", bytes(range(256)) * 5000),
    lambda directory: file(directory / "empty", b""),
    lambda directory: file(directory / ("x" * 150)),
    lambda directory: Directory(at(directory / "deep" / "er"), 0o750, USER, GROUP),
    lambda directory: Link(at(directory / "links" / "current"), "1.2.3"),
]


@pytest.mark.parametrize("step", STEPS)
def test_a_step_is_satisfied_by_its_own_change(tmp_path: Path, step: Callable[[Path], Step]) -> None:
    make(step(tmp_path))
    assert due(step(tmp_path)) is None


def test_a_file_matches_its_step(tmp_path: Path) -> None:
    path = tmp_path / "some.conf"
    make(file(path))
    assert path.read_bytes() == b"one\ntwo\n"
    assert path.stat().st_mode & 0o7777 == 0o640
    assert [entry.name for entry in tmp_path.iterdir()] == ["some.conf"]


def test_only_the_mode_is_fixed_when_only_the_mode_is_wrong(tmp_path: Path) -> None:
    path = tmp_path / "some.conf"
    make(file(path))
    path.chmod(0o666)
    change = due(file(path))
    assert change is not None
    assert "0666" in change.diff
    assert "0640" in change.diff
    assert "@@" not in change.diff
    assert not change.paths  # no unit restarts for it


def test_the_diff_shows_what_changes(tmp_path: Path) -> None:
    path = tmp_path / "some.conf"
    make(file(path))
    change = due(file(path, b"one\nthree\n"))
    assert change is not None
    assert "-two" in change.diff
    assert "+three" in change.diff
    assert change.paths == {at(path)}


def test_a_secret_is_in_the_script_and_nowhere_else(tmp_path: Path) -> None:
    change = due(file(tmp_path / "key", SECRET.encode(), secret=True))
    assert change is not None
    assert MASKED in change.diff
    assert SECRET not in change.title + change.diff + change.fingerprint
    assert SECRET not in repr(change.paths)


def test_a_file_whose_write_was_cut_short_is_written_again(tmp_path: Path) -> None:
    path = tmp_path / "some.conf"
    (tmp_path / ".some.conf.kbootstrap").write_text("half")
    make(file(path))
    assert [entry.name for entry in tmp_path.iterdir()] == ["some.conf"]


def test_a_non_empty_directory_is_not_replaced_by_a_file(tmp_path: Path) -> None:
    path = tmp_path / "some.conf"
    path.mkdir()
    (path / "precious").touch()
    make(file(path), expect=lambda result: not result.ok)
    assert (path / "precious").exists()


def test_a_link_is_moved(tmp_path: Path) -> None:
    current = tmp_path / "current"
    (tmp_path / "1").mkdir()
    current.symlink_to("1")
    make(Link(at(current), "2"))
    assert current.readlink() == Path("2")


def test_absent_paths_are_removed(tmp_path: Path) -> None:
    path = tmp_path / "old"
    assert due(Absent(at(path))) is None
    path.touch()
    make(Absent(at(path)))
    assert not path.exists()
    assert list(tmp_path.iterdir()) == []


KEY_FILES = (b"-----BEGIN EC PRIVATE KEY-----\n", b"  client-key-data: eA==\n", b"kind: EncryptionConfiguration\n")


@pytest.mark.parametrize("content", KEY_FILES)
def test_every_overwritten_version_of_a_key_file_is_kept_for_its_owner_only(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "it's a key"
    path.write_bytes(b"garbled")
    change = due(file(path, content, secret=True))
    assert change is not None
    assert f"kept in {tmp_path}/.replaced" in change.diff
    make(file(path, content))
    make(file(path, content, 0o600))
    make(file(path, content * 2))
    copies = list((tmp_path / REPLACED).iterdir())
    assert sorted(copy.read_bytes() for copy in copies) == sorted([b"garbled", content])
    assert {place.stat().st_mode & 0o077 for place in (*copies, tmp_path / REPLACED)} == {0}
    make(Absent(at(path)))
    assert list((tmp_path / REPLACED).iterdir()) == []


def test_a_key_file_stays_if_its_copy_fails(tmp_path: Path) -> None:
    path = tmp_path / "key"
    path.write_bytes(b"old")
    (tmp_path / REPLACED).touch()
    change = due(file(path, KEY_FILES[0]))
    assert change is not None
    assert subprocess.run(["sh", "-eu"], input=change.script.encode(), capture_output=True, check=False).returncode
    assert path.read_bytes() == b"old"


def test_other_files_get_no_copy(tmp_path: Path) -> None:
    make(file(tmp_path / "conf"))
    make(file(tmp_path / "conf", b"other"))
    assert not (tmp_path / REPLACED).exists()


def test_a_file_that_an_earlier_change_of_the_plan_writes_is_written_back() -> None:
    step = file(Path("/some.conf"))
    seen = Facts({PathState(step.path): PathStat("file", step.mode, USER, GROUP, step.content)})
    assert step.diff(seen, frozenset()) is None
    change = step.diff(seen, {step.path})
    assert change is not None
    assert change.paths == {step.path}
