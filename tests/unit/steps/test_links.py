"""Paths that an administrator has replaced with symbolic links, such as a data directory on another disk."""

from pathlib import Path, PurePosixPath

from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.facts.system.paths import PathState
from kbootstrap.steps.block import Block
from kbootstrap.steps.deletion import Deleted
from kbootstrap.steps.file import Directory
from tests.support.local_host import GROUP, USER, due, make, read_here


def link_to(target: Path) -> PurePosixPath:
    link = target.with_name(f"{target.name} link")
    link.symlink_to(target.name)
    return PurePosixPath(link)


def test_a_linked_directory_converges(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir(0o755)
    step = Directory(link_to(tmp_path / "data"), 0o700, USER, GROUP)
    make(step)
    assert due(step) is None
    assert Path(step.path).is_symlink()
    assert not read_here(DiskSpace(step.path))[DiskSpace(step.path)].occupied


def test_a_linked_file_keeps_its_other_lines(tmp_path: Path) -> None:
    (tmp_path / "hosts").write_text("127.0.0.1 localhost\n")
    step = Block(link_to(tmp_path / "hosts"), "ours", "198.18.0.11 cp1")
    make(step)
    assert due(step) is None
    assert Path(step.path).is_symlink()
    assert (tmp_path / "hosts").read_text().startswith("127.0.0.1 localhost\n# BEGIN ours\n")


def test_only_small_files_are_read_through_links(tmp_path: Path) -> None:
    (tmp_path / "key").write_text("secret")
    (tmp_path / "binary").write_bytes(bytes(2**21))
    facts = [PathState(link_to(tmp_path / name)) for name in ("key", "binary", "missing")]
    seen = read_here(*facts)
    assert [(seen[fact].kind, seen[fact].content) for fact in facts] == [
        ("link", b"secret"),
        ("link", b""),
        ("link", b""),
    ]


def test_reset_empties_a_linked_directory_and_keeps_the_link(tmp_path: Path) -> None:
    (tmp_path / "data/member").mkdir(parents=True)
    step = Deleted("delete the data", (link_to(tmp_path / "data") / "member",), "etcd's data")
    make(step)
    assert due(step) is None
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["data", "data link"]
