"""Unreadable files, and files that are not inventories, give a clear error."""

import os
from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.model.local_files import MAX_BYTES
from kbootstrap.model.yaml.document import EXCERPT_WIDTH, parse_document, read_document
from kbootstrap.model.yaml.nodes import Mark


def refused(path: Path) -> Problem:
    with pytest.raises(InvalidInput) as caught:
        read_document(path)
    assert caught.value.exit_code == 3
    assert str(path) in str(caught.value)
    [problem] = caught.value.problems
    return problem


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "empty"),
        (b"# nothing\n\n", "empty"),
        (b"---\n...\n", "key: value"),
        (b"just text", "key: value"),
        (b"- a\n- b\n", "key: value"),
        (b"\x7fELF\x02\x01\x01\0\0\0", "binary"),
        ("a: b".encode("utf-16-le"), "binary"),  # nothing marks it as text
        (b"a: b\nc: \xff\xfe\n", "line 2 is not UTF-8"),
        (b"a: " + b"x" * MAX_BYTES, "larger than"),
        (b"a:\n\tb: 1\n", "YAML"),
    ],
)
def test_invalid_content_is_rejected(tmp_path: Path, content: bytes, message: str) -> None:
    path = tmp_path / "inventory.yml"
    path.write_bytes(content)
    assert message in refused(path).message


def test_tabs_get_a_hint(tmp_path: Path) -> None:
    path = tmp_path / "inventory.yml"
    path.write_text("a:\n\tb: 1\n")
    problem = refused(path)
    assert (problem.line, problem.column) == (2, 1)
    assert "tabs" in (problem.hint or "")


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("a:\u00a0\n  b: 1\n", "line 1, column 3: a no-break space, as on web pages"),
        ("a:\n  b:\u00a01\n  c: 2\n", "line 2, column 5: a no-break space, as on web pages"),
        ("```yaml\na: 1\n```\n", "remove the lines"),
    ],
)
def test_copy_and_paste_artifacts_are_reported(tmp_path: Path, text: str, hint: str) -> None:
    path = tmp_path / "inventory.yml"
    path.write_text(text)
    assert hint in (refused(path).hint or "")


def test_a_no_break_space_is_reported_at_its_own_line(tmp_path: Path) -> None:
    path = tmp_path / "inventory.yml"
    path.write_text("a:\u00a0\n\n  # comment\n  b: 1\n")
    problem = refused(path)
    assert (problem.line, problem.column, problem.message) == (1, 3, "YAML syntax: unexpected character U+00A0")


def test_a_missing_file(tmp_path: Path) -> None:
    problem = refused(tmp_path / "none.yml")
    assert "no such file" in problem.message
    assert "kbootstrap init" in (problem.hint or "")


def test_paths_that_are_not_regular_files(tmp_path: Path) -> None:
    assert "directory" in refused(tmp_path).message
    os.mkfifo(tmp_path / "pipe")
    assert "regular" in refused(tmp_path / "pipe").message
    (tmp_path / "loop").symlink_to("loop")
    assert refused(tmp_path / "loop").message
    (tmp_path / "file").touch()
    assert refused(tmp_path / "file" / "below").message
    assert refused(tmp_path / ("x" * 300)).message


def test_permission_denied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "inventory.yml"
    path.touch(mode=0)

    def denied(*_args: object) -> None:
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr(Path, "open", denied)  # file modes do not restrict root
    assert "permission denied" in refused(path).message


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_byte_order_mark_and_crlf_are_accepted(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "inventory.yml"
    path.write_bytes("a: 1\r\nb: 2\r\n".encode(encoding))
    assert read_document(path).value == {"a": "1", "b": "2"}


def test_positions_of_present_and_missing_keys() -> None:
    read = parse_document("a:\n  b: [x, {c: 1}]\n", Path("f.yml"))
    assert read.position(("a", "b", 1, "c")) == Mark(2, 14)
    assert read.position(("a", "b", 1, "missing")) == Mark(2, 10)
    assert read.position(("a", "none", "deeper")) == Mark(1, 1)
    assert read.position(("a", "b", 7)) == Mark(2, 3)
    assert read.position(("a", "b")) == Mark(2, 3)


def test_excerpts_point_at_the_column() -> None:
    read = parse_document("a: {b: 1}\n", Path("f.yml"))
    assert read.problem(("a", "b"), "wrong").excerpt == "a: {b: 1}\n       ^"


def test_long_lines_are_truncated_around_the_column() -> None:
    read = parse_document(f"a: {{b: {'x' * 500}, c: 1, d: {'y' * 500}}}\n", Path("f.yml"))
    excerpt = read.problem(("a", "c"), "wrong").excerpt or ""
    line, caret = excerpt.split("\n")
    assert len(line) == EXCERPT_WIDTH
    assert line[caret.index("^")] == "1"


@pytest.mark.parametrize("key", ["password", "api_token", "client_secret", "ansible_become_pass", "sudo_password"])
def test_possible_secrets_are_not_shown(key: str) -> None:
    read = parse_document(f"a: {{{key}: hunter2, b: 1}}\n", Path("f.yml"))
    assert read.problem(("a", "b"), "wrong").excerpt is None
    assert read.problem(("a", key), "wrong").excerpt is None
