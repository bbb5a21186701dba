"""Tar archives that the agent writes itself."""

import io
import tarfile

import pytest

from kbootstrap.agent.backup.tar import tar_stream
from kbootstrap.agent.system import Failure
from kbootstrap.components.agent import sources


def test_links_are_followed_and_modes_are_kept(tmp_path):
    contents = {"empty": b"", "block": bytes(512), "x" * 150: b"k" * 300_001}
    for name, content in contents.items():
        (tmp_path / name).write_bytes(content)
        (tmp_path / name).chmod(0o640)
    (tmp_path / "soft").symlink_to("block")
    (tmp_path / "hard").hardlink_to(tmp_path / "block")
    contents |= dict.fromkeys(("soft", "hard"), contents["block"])
    with tarfile.open(fileobj=io.BytesIO(b"".join(tar_stream(tmp_path, contents)))) as archive:
        assert {(entry.type, entry.mode) for entry in archive} == {(tarfile.REGTYPE, 0o640)}
        assert {entry.name: archive.extractfile(entry).read() for entry in archive} == contents


def test_a_file_that_shrinks_is_an_error(tmp_path):
    (tmp_path / "key").write_text("secret")
    next(pieces := tar_stream(tmp_path, ["key"]))
    (tmp_path / "key").write_text("")
    with pytest.raises(Failure, match="shrank"):
        list(pieces)


def test_no_job_runs_the_tar_binary():
    assert [name for name, text in sources().items() if '"tar"' in text] == []
