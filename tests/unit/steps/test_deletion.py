"""The steps that delete directories or move them aside, in the real shell and on real mounts."""

import os
import stat
import subprocess
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.steps.deletion import Deleted, MovedAside, Pattern
from kbootstrap.steps.effects import Deletes
from tests.support.local_host import due, make


def write(root: Path, *names: str) -> None:
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(name)


def files(root: Path) -> dict[str, str]:
    return {str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()}


def deleted(root: Path, *names: str, holds: str | None = "rows") -> Deleted:
    return Deleted("delete", tuple(PurePosixPath(root / name) for name in names), holds)


def moved(root: Path, *names: str) -> MovedAside:
    return MovedAside(tuple(PurePosixPath(root / name) for name in names), "rows", PurePosixPath(root / "kept/a run"))


def test_directories_are_deleted_idempotently(tmp_path: Path) -> None:
    write(tmp_path, "our own/deep/file", "our own/.hidden", "our/file", "own")
    (tmp_path / "empty").mkdir()
    step = deleted(tmp_path, "our own", "missing", "empty")
    make(step)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["our", "own"]
    assert due(step) is None


def test_only_data_that_cannot_be_made_again_is_a_loss(tmp_path: Path) -> None:
    write(tmp_path, "data/db", "cache/file")
    of_data, of_cache = make(deleted(tmp_path, "data")), make(deleted(tmp_path, "cache", holds=None))
    assert (of_data.losses, of_data.effects) == ((f"delete {tmp_path}/data (rows)",), {Deletes("rows")})
    assert (of_cache.losses, of_cache.effects) == ((), frozenset())


def test_only_patterns_are_expanded(tmp_path: Path) -> None:
    write(tmp_path, "a*/file", "ab/file", "pod_1 2/file", "pod/file")
    make(Deleted("delete", (PurePosixPath(tmp_path / "a*"), Pattern(tmp_path / "pod_*")), "rows"))
    assert sorted(files(tmp_path)) == ["ab/file", "pod/file"]


def test_a_link_is_deleted_and_not_followed(tmp_path: Path) -> None:
    write(tmp_path, "outside/precious", "data/db")
    for name, target in {"data/link": "outside", "link": "outside", "dangling": "missing"}.items():
        (tmp_path / name).symlink_to(tmp_path / target)
    make(deleted(tmp_path, "dangling"))
    make(deleted(tmp_path, "data", "link"))
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["outside", "precious"]


def test_data_is_moved_aside_idempotently(tmp_path: Path) -> None:
    write(tmp_path, "our own/deep/file", "a key", "our/file")
    step = moved(tmp_path, "our own", "missing", "a key")
    change = make(step)
    assert (change.losses, change.effects) == ((), {step.effect})
    assert files(tmp_path) == {
        "kept/a run/our own/deep/file": "our own/deep/file",
        "kept/a run/a key": "a key",
        "our/file": "our/file",
    }
    assert stat.S_IMODE(Path(step.directory).stat().st_mode) == 0o700
    assert due(step) is None


def test_a_move_does_not_replace_what_was_kept_before(tmp_path: Path) -> None:
    write(tmp_path, "one/data/db", "two/data/db")
    make(moved(tmp_path, "one/data", "two/data"))
    assert files(tmp_path) == {"kept/a run/data.~1~/db": "one/data/db", "kept/a run/data/db": "two/data/db"}


def test_a_link_is_moved_and_not_followed(tmp_path: Path) -> None:
    write(tmp_path, "outside/precious")
    (tmp_path / "link").symlink_to(tmp_path / "outside")
    make(moved(tmp_path, "link"))
    assert (tmp_path / "kept/a run/link").readlink() == tmp_path / "outside"
    assert (tmp_path / "outside/precious").exists()
    assert not (tmp_path / "link").is_symlink()


def with_mounts(root: Path, before: str, step: Deleted | MovedAside, after: str = "") -> tuple[int, str, list[str]]:
    """Run a step's script in a mount namespace. Return its exit code, its errors, and the lines that `after` prints."""
    change = step.diff(Facts(dict.fromkeys(step.needs(), True)), frozenset())
    assert change is not None
    # A real `sync` would wait for the whole machine's writes.
    script = f'{before}\ncode=0; sh -euc "sync() {{ :; }}; $0" || code=$?\necho $code\n{after}'
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", script, change.script],
        cwd=root,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    code, *lines = done.stdout.splitlines()
    return int(code), done.stderr, lines


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
class TestMounts:
    @pytest.mark.parametrize("action", [deleted, moved])
    @pytest.mark.parametrize("parent", ["the disk", "link"])
    @pytest.mark.parametrize("mount", ["data", "data/deep/a mount"])
    def test_a_bind_mount_of_the_same_file_system_stops_everything(self, tmp_path, action, parent, mount) -> None:
        write(tmp_path, "first/db", "the disk/data/db", "outside/precious")
        (tmp_path / "the disk" / mount).mkdir(parents=True, exist_ok=True)
        (tmp_path / "link").symlink_to("the disk")
        before = files(tmp_path)
        step = action(tmp_path, "first", f"{parent}/data")
        code, errors, _ = with_mounts(tmp_path, f"mount --bind outside 'the disk/{mount}'", step)
        assert code == 1
        assert "unmount this first" in errors
        assert f"{tmp_path}/the disk/{mount}".replace(" ", r"\040") in errors
        assert files(tmp_path) == before

    def test_mounts_above_beside_or_behind_a_link_are_no_obstacle(self, tmp_path: Path) -> None:
        write(tmp_path, "disk/data/db", "outside/precious")
        (tmp_path / "disk/data2").mkdir()
        (tmp_path / "disk/link").symlink_to("data2")
        mounts = "mount --bind disk disk; mount --bind outside disk/data2"
        assert with_mounts(tmp_path, mounts, deleted(tmp_path, "disk/data", "disk/link"))[0] == 0
        assert [path.name for path in (tmp_path / "disk").iterdir()] == ["data2"]
        assert [*files(tmp_path)] == ["outside/precious"]

    def test_a_move_across_file_systems_keeps_owners_and_leaves_no_copy(self, tmp_path: Path) -> None:
        write(tmp_path, "disk/our data/db", "disk/.our data.kbootstrap/of an interrupted run")
        os.chown(tmp_path / "disk/our data/db", 7, 8)
        (tmp_path / "disk/our data/db").chmod(0o640)
        after = "cd 'kept/a run'; ls -A; stat -c %u:%g:%a 'our data/db'; cat 'our data/db'"
        result = with_mounts(tmp_path, "mkdir kept; mount -t tmpfs kept kept", moved(tmp_path, "disk/our data"), after)
        assert result == (0, "", ["our data", "7:8:640", "disk/our data/db"])
        assert not [*(tmp_path / "disk").iterdir()]

    def test_a_move_to_a_full_disk_leaves_the_data_in_place(self, tmp_path: Path) -> None:
        write(tmp_path, "data/small")
        (tmp_path / "data/large").write_text("x" * 2**20)
        before, mounts = files(tmp_path), "mkdir kept; mount -t tmpfs -o size=64k kept kept"
        code, errors, kept = with_mounts(tmp_path, mounts, moved(tmp_path, "data"), "ls -A 'kept/a run'")
        assert (code, kept) == (1, [])
        assert "No space left" in errors
        assert files(tmp_path) == before
