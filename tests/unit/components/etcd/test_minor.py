"""Preparation of a member for another etcd minor release, with a fake etcdctl that records its calls."""

from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.components.binaries import ETCD, LOCAL_BIN
from kbootstrap.components.etcd.joining import minor_release
from kbootstrap.steps.command import Command
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import shell

ETCDCTL = """\
#!/bin/sh
echo "$*" >>{directory}/asked
case $* in
  *status*) echo '[{{"Status":{{"storageVersion":"'$(cat {directory}/storage)'"}}}}]' ;;
  *enable*) echo "$4.0" >{directory}/storage ;;
esac
"""


class Member:
    """A host whose `current` link leads to a version of etcd, if it has any."""

    def __init__(self, directory: Path, version: str) -> None:
        self.directory = directory
        if version:
            (directory / "current").symlink_to(version)
        (directory / "storage").write_text(f"{version.rpartition('.')[0]}.0")
        (directory / "etcdctl").write_text(ETCDCTL.format(directory=directory))
        (directory / "etcdctl").chmod(0o755)

    def here(self, text: str) -> str:
        return text.replace(str(ETCD.current), f"{self.directory}/current").replace(str(LOCAL_BIN), str(self.directory))

    def goes_to(self, version: str) -> list[str]:
        """The etcdctl calls that were made, without read-only queries."""
        usual = ctx(TOPOLOGIES["vip"], "cp1")
        *_, command = minor_release(
            replace(usual, release=replace(usual.release, versions={**usual.release.versions, "etcd": version}))
        )
        assert isinstance(command, Command)
        if shell(self.here(command.unless)).ok:
            return []
        assert shell(self.here(command.script)).ok
        calls = (self.directory / "asked").read_text().splitlines()
        return [line.partition(" ")[2] for line in calls if "status" not in line]


@pytest.mark.parametrize(
    ("there", "wanted", "calls"),
    [
        ("3.7.1", "3.6.16", ["downgrade enable 3.6"]),
        ("3.6.16", "3.5.33", ["downgrade enable 3.5"]),
        ("3.6.16", "3.7.1", ["downgrade cancel"]),
        ("3.6.15", "3.6.16", []),
        ("3.6.16", "3.6.15", []),
        ("", "3.6.16", []),
    ],
)
def test_members_migrate_their_data_before_a_downgrade(
    there: str, wanted: str, calls: list[str], tmp_path: Path
) -> None:
    assert Member(tmp_path, there).goes_to(wanted) == calls


def test_a_migrated_member_requests_no_downgrade(tmp_path: Path) -> None:
    second = Member(tmp_path, "3.7.1")
    (tmp_path / "storage").write_text("3.6.0")
    assert second.goes_to("3.6.16") == []
