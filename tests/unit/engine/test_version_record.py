"""Hosts record the kbootstrap version that last changed them, and an older version refuses to change them."""

import re
from pathlib import Path

import pytest

from kbootstrap import __version__
from kbootstrap.engine.lock import hold_lock, new_owner
from kbootstrap.engine.version_record import PATH, RECORD_VERSION, require_not_newer
from kbootstrap.errors import PreflightFailed
from tests.support.fakes import FakeConnection
from tests.support.local_host import shell


@pytest.mark.parametrize("recorded", ["", "\n", "0.1.0\n", f"{__version__}\n", f"{__version__}\r\n"])
def test_the_same_an_older_or_no_version_is_accepted(recorded):
    require_not_newer("cp1", recorded)


@pytest.mark.parametrize("recorded", ["0.100.0", "99.0.0"])
def test_a_newer_version_is_refused(recorded):
    with pytest.raises(PreflightFailed, match=f"last changed by kbootstrap '{recorded}'") as caught:
        require_not_newer("cp1", recorded)
    assert PATH in caught.value.hint


@pytest.mark.parametrize("recorded", ["1.0.0rc1", "garbage"])
def test_a_malformed_record_is_refused_and_shown(recorded):
    with pytest.raises(PreflightFailed, match=f"{PATH} on cp1 should hold .* but holds '{recorded}'"):
        require_not_newer("cp1", recorded)


def test_the_lock_refuses_if_one_host_has_a_newer_version():
    hosts = {name: FakeConnection(name) for name in ("cp1", "w1")}
    hosts["cp1"].expect(re.compile(".*flock.*"), f"held {__version__}\n")
    hosts["w1"].expect(re.compile(".*flock.*"), "held 99.0.0\n")
    with pytest.raises(PreflightFailed, match="w1 was last changed"), hold_lock(hosts, new_owner("up")):
        pytest.fail("the run started")


def test_the_record_is_created_replaced_and_otherwise_left_alone(tmp_path):
    path = tmp_path / "new" / "version"
    command = RECORD_VERSION.replace(str(Path(PATH).parent), str(path.parent))
    assert shell(command).ok
    assert path.read_text() == f"{__version__}\n"
    inode = path.stat().st_ino
    assert shell(command).ok
    assert path.stat().st_ino == inode
    path.write_text("0.1.0\n")
    assert shell(command).ok
    assert path.read_text() == f"{__version__}\n"


def test_the_changelog_starts_with_this_version():
    changelog = (Path(__file__).parents[3] / "CHANGELOG.md").read_text()
    assert re.findall(r"^## (\S+)", changelog, re.MULTILINE)[0] == __version__
