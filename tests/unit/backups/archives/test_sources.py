"""Choosing a backup and its source."""

import re
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from kbootstrap.agent.storage.recency import NO_QUORUM
from kbootstrap.backups.archives.errors import BackupIncomplete, BackupMissing
from kbootstrap.backups.archives.finding import BackupSelection, find_backup
from kbootstrap.backups.archives.sources import DirectoryPath, HostDirectory, choose_backup
from kbootstrap.errors import CommandFailed
from kbootstrap.events import Event, Note, ignore
from tests.support.backup_files import BACKUP, BackupFactory
from tests.support.fakes import FakeConnection
from tests.support.preflight_facts import cluster


@dataclass
class FakeSource:
    """A source with named files, or one that fails."""

    name: str
    files: tuple[str, ...] = ()
    error: str = ""
    kept: dict[str, bytes] = field(default_factory=dict)

    def forks(self) -> tuple[str, ...]:
        return ()

    def of_line(self, fork: str) -> FakeSource:
        return self

    def names(self) -> tuple[str, ...]:
        if self.error:
            raise CommandFailed(self.error)
        return self.files

    def records(self) -> dict[str, str]:
        return {name: "" for name in self.files if name.endswith(".json")}

    def fetch(self, name: str, target: Path) -> None:
        target.write_bytes(b"")

    def write(self, name: str, content: bytes) -> None:
        self.kept[name] = content


def fetch(backup: str, origin: str, *targets: FakeSource):
    return find_backup(cluster(), BackupSelection(Path(), backup, origin, targets), ignore)


def complete(*ids: str) -> tuple[str, ...]:
    return tuple(name for each in ids for name in (f"{each}.json", f"{each}.tar.age"))


OLD, NEW = "demo-20261120T060000Z-cp3", "demo-20261121T060000Z-cp2"


def test_without_records_latest_is_chosen_by_the_timestamp_in_its_name_across_sources() -> None:
    places = [FakeSource("a", complete(OLD)), FakeSource("b", complete(OLD, NEW))]
    assert choose_backup("demo", "latest", places, ignore) == (places[1], NEW)


def test_latest_is_not_a_stale_backup_unless_that_is_all(tmp_path: Path) -> None:
    facts, events = {"cluster_uid": "02e2cad7"}, []
    stale = {**facts, "made": "2026-11-22T06:00:00Z", "revision": 41, "problem": NO_QUORUM}
    BackupFactory(tmp_path, facts=stale).make(name := "demo-20261122T060000Z-cp3")
    with find_backup(cluster(), BackupSelection(Path(), origin=str(tmp_path)), events.append) as found:
        assert found.fetched.listing.id == name
    assert f"{name} is stale" in str(events)
    BackupFactory(tmp_path, facts=facts).make()
    assert choose_backup("demo", "latest", [DirectoryPath(tmp_path)], events.append)[1] == BACKUP
    assert events[-1].text.startswith(f"{name} is dated later, but was taken without quorum")


def test_latest_ignores_unfinished_backups_and_other_clusters() -> None:
    later, other = "demo-20261122T060000Z-cp1", "demo2-20261122T060000Z-cp1"
    place = FakeSource("a", (*complete(OLD, other), f"{later}.tar.age", f"{OLD}.rehearsed.json"))
    assert choose_backup("demo", "latest", [place], ignore) == (place, OLD)


def test_unreachable_source_is_reported_and_skipped() -> None:
    events: list[Event] = []
    good = FakeSource("good", complete(NEW))
    assert choose_backup("demo", "latest", [FakeSource("bad", error="no route"), good], events.append) == (good, NEW)
    assert any(isinstance(event, Note) and "no route" in event.text for event in events)


def test_missing_backup_lists_the_searched_sources() -> None:
    with pytest.raises(BackupMissing, match="no backup of this cluster") as error:
        choose_backup(
            "demo", "latest", [FakeSource("a"), FakeSource("b", complete("other-20261122T060000Z-cp1"))], ignore
        )
    assert "looked in: a, b" in str(error.value.output)
    assert "other-20261122T060000Z-cp1" in str(error.value.output)


def test_named_backup_is_chosen_even_if_unfinished(tmp_path: Path) -> None:
    maker = BackupFactory(tmp_path)
    maker.make()
    (tmp_path / f"{BACKUP}.json").unlink()
    with (
        pytest.raises(BackupIncomplete, match="never finished"),
        fetch(BACKUP, str(tmp_path)),
    ):
        pass


def test_local_directory(tmp_path: Path) -> None:
    BackupFactory(tmp_path).make()
    with fetch("latest", str(tmp_path)) as found:
        backup = found.fetched
        assert backup.listing.id == BACKUP
        assert (backup.directory / f"{BACKUP}.tar.age").read_bytes() == (tmp_path / f"{BACKUP}.tar.age").read_bytes()
        backup.source.write(f"{BACKUP}.rehearsed.json", b"{}")
    assert (tmp_path / f"{BACKUP}.rehearsed.json").read_bytes() == b"{}"
    assert not backup.directory.exists()
    assert (tmp_path / f"{BACKUP}.tar.age").exists()


def test_missing_directory() -> None:
    with pytest.raises(BackupMissing, match="cannot be read"), fetch("latest", "/nowhere"):
        pass


def test_a_target_by_its_name(tmp_path: Path) -> None:
    place = FakeSource("offsite", complete(NEW))
    from kbootstrap.backups.archives.errors import BackupDamaged

    with pytest.raises(BackupDamaged, match="is empty"), fetch(NEW, "offsite", place):
        pass


def test_result_is_stored_by_the_hosts_script_or_next_to_the_backup() -> None:
    host = FakeConnection("cp1")
    note = re.compile(rf".*etcd-backup note {BACKUP} rehearsed")
    host.expect(note)
    HostDirectory(host).write(f"{BACKUP}.rehearsed.json", b"{}")
    assert host.ran[-1].stdin == b"{}"
    assert not host.written
    bare = FakeConnection("cp1")
    bare.expect(note, exit_code=1)
    HostDirectory(bare).write(f"{BACKUP}.rehearsed.json", b"{}")
    assert list(bare.written) == [f"/var/lib/kbootstrap/backups/{BACKUP}.rehearsed.json"]


def test_large_file_is_fetched_in_chunks(tmp_path: Path) -> None:
    host = FakeConnection("cp1")
    host.expect(re.compile("stat .*"), str(40 * 2**20))
    host.expect(re.compile(r"dd .* skip=0 .*"), b"a" * 32 * 2**20)
    host.expect(re.compile(r"dd .* skip=1 .*"), b"b" * 8 * 2**20)
    HostDirectory(host).fetch("x.tar.age", tmp_path / "x")
    assert (tmp_path / "x").read_bytes() == b"a" * 32 * 2**20 + b"b" * 8 * 2**20
    assert DirectoryPath(tmp_path).names() == ["x"]
