"""From a backup to a database that serves, with the real etcd and kube-apiserver."""

import json
import os
from contextlib import contextmanager
from dataclasses import replace
from unittest.mock import Mock

import pytest

from kbootstrap.backups import rehearse as rehearsal
from kbootstrap.backups.archives import changes, opening, replay_cache
from kbootstrap.backups.archives.errors import BackupDamaged, BackupIncomplete
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.moments import parse_moment
from kbootstrap.backups.archives.sources import DirectoryPath
from kbootstrap.backups.serving.replay import read_keys
from kbootstrap.backups.serving.serve import scratch_etcd
from kbootstrap.errors import CommandFailed, InvalidInput, PreflightFailed
from kbootstrap.events import ignore
from kbootstrap.model.sections.settings import Settings
from kbootstrap.operations.restore.database import served
from kbootstrap.operations.restore.own import OwnInstallation
from kbootstrap.operations.restore.validation import require_free_space
from kbootstrap.pki.encryption import Encryption, Provider
from tests.support.backup_files import BACKUP, MADE, tar_of
from tests.support.contracts.cached import program
from tests.support.e2e.small_cluster import INVENTORY, small_cluster, write_segment
from tests.support.golden import contexts

RUN = Mock(cluster=INVENTORY, emit=ignore, dry_run=True)
KEYS = [b"/large/%d" % number for number in range(40)]


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """The backups of a cluster with 4 MB of data and both of etcd's alarms."""
    program("kube-apiserver")
    with small_cluster(tmp_path_factory.mktemp("source")) as small:
        small.secret("password")
        small.put(dict.fromkeys(KEYS, bytes(100_000)))
        small.raise_alarm("NOSPACE")
        small.raise_alarm("CORRUPT")
        return small.backup()


@pytest.fixture
def factory(source, tmp_path, monkeypatch):
    """A snapshot, and changes that replace all its large values and delete the first."""
    monkeypatch.setattr(replay_cache, "default_cache", lambda: Mock(root=tmp_path / "artifacts"))
    factory = replace(source, directory=tmp_path)
    factory.make()
    write_segment(factory, 0, factory.facts["revision"], [*((key, b"plain" * 20_000) for key in KEYS), (KEYS[0], None)])
    return factory


def select(factory, backup="latest"):
    return BackupSelection(factory.identity, backup, str(factory.directory))


@contextmanager
def look(factory):
    with (
        opening.open_backup(INVENTORY, select(factory), ignore) as backup,
        scratch_etcd(INVENTORY, backup, ignore) as etcd,
    ):
        yield backup, etcd.member.client


def test_a_restore_gets_a_compacted_database_that_has_served(factory):
    with opening.open_backup(INVENTORY, select(factory), ignore) as backup:
        with served(RUN, backup, factory.pki) as (etcd, api):
            assert [*api.names("/api/v1/secrets")] == ["password"]
            status = etcd.scratch.run((program("etcdutl"), "snapshot", "status", backup.prepared, "-wjson"), seconds=60)
            assert json.loads(status)["revision"] > etcd.revision
        size = backup.prepared.stat().st_size
    assert 3_900_000 < size < 5_000_000
    with pytest.raises(PreflightFailed, match="rejects writes at its quota"):
        require_free_space(
            16 * size,
            {},
            contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"etcd": {"quota_bytes": 2**26}}),
            OwnInstallation().data_space,
        )


def test_a_snapshot_is_restored_as_it_is_unless_compacting_it_gains_something(tmp_path):
    def is_compacted(backups, run=RUN):
        backups.make()
        with (
            opening.open_backup(INVENTORY, select(backups, BACKUP), ignore) as backup,
            served(run, backup, backups.pki, force=True),
        ):
            return backup.prepared.read_bytes() != backups.database

    program("kube-apiserver")
    with small_cluster(tmp_path) as small:
        small.put(dict.fromkeys(KEYS, bytes(1_000_000)))
        small.member.client.run("defrag")  # how many pages the writes leave free depends on their timing
        lean = small.backup()
        revision = small.member.client.query("del", "/large/1", "/large/3")["header"]["revision"]
        small.put({b"/last": b"1"})
        small.member.client.run("compaction", "--physical", str(revision + 1))
        fragmented = small.backup()
        small.member.client.run("defrag")
        small.raise_alarm("NOSPACE")
        with_alarm = small.backup()
    tight = replace(INVENTORY, settings=Settings.model_validate({"etcd": {"quota_bytes": 2**26}}))
    assert not is_compacted(lean)
    assert is_compacted(lean, Mock(cluster=tight, emit=ignore, dry_run=True))
    assert is_compacted(fragmented)
    assert is_compacted(with_alarm)


def test_a_restore_does_not_need_the_kms_plugin(factory):
    plugin = Provider("kms", "vault", kms={"name": "vault", "endpoint": f"unix://{factory.directory}/kms.sock"})
    pki = replace(factory.pki, encryption=Encryption({"secrets": (plugin,)}))
    with (
        opening.open_backup(INVENTORY, select(factory, BACKUP), ignore) as backup,
        served(RUN, backup, pki) as (_, api),
    ):
        assert (api, backup.prepared.exists()) == (None, True)


def test_a_second_look_uses_the_cache_unless_that_was_altered(factory, monkeypatch):
    monkeypatch.setattr(changes, "_BUFFER_BYTES", 500_000)
    monkeypatch.setattr(opening, "read_changes", reads := Mock(wraps=changes.read_changes))
    states = []
    for _ in range(2):
        with look(factory) as (backup, client):
            states.append((backup.describe(), dict(read_keys(client))))
            version = client.query("get", "/large/1")["kvs"][0]["mod_revision"]
    assert (reads.call_count, states[0] == states[1], "/large/0" in states[0][1]) == (1, True, False)
    with pytest.raises(InvalidInput, match="replayed object"):
        parse_moment(str(version), MADE)

    [entry] = (factory.directory / "replays").iterdir()
    content = entry.read_bytes()
    assert b"plainplain" not in content
    entry.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    with opening.open_backup(INVENTORY, select(factory), ignore) as backup:
        assert (reads.call_count, backup.prepared.exists()) == (2, False)
    for _ in range(4):
        replay_cache.CacheEntry(os.urandom(32)).store(factory.identity, backup.changes)
    assert len([*entry.parent.iterdir()]) == replay_cache.MAX_ENTRIES


def test_a_rehearsal_says_what_it_has_not_compared_and_can_spare_its_record(factory, monkeypatch):
    monkeypatch.setattr(DirectoryPath, "write", Mock(side_effect=CommandFailed("access denied")))
    proof = rehearsal.rehearse(INVENTORY, select(factory), ignore)
    assert (proof.ok, proof.hash_compared, proof.uncompared) == (True, True, ["the later changes"])
    assert not (factory.directory / "replays").exists()


def test_only_a_fault_of_the_snapshot_is_recorded(factory):
    def records(error, backup):
        with pytest.raises(error):
            rehearsal.rehearse(INVENTORY, select(factory, backup), ignore)
        return [json.loads(file.read_text())["ok"] for file in factory.directory.glob("*.rehearsed.json")]

    [segment], last = (factory.directory / "changes").iterdir(), factory.facts["revision"] + len(KEYS) + 1
    segment.rename(segment.with_name(segment.name.replace(f"-{last}-", f"-{last + 1}-")))
    assert records(BackupDamaged, "latest") == []
    factory.make(spoil=lambda members: members.update({"keys.tar": tar_of({})}))
    assert records(BackupIncomplete, BACKUP) == []
    replace(factory, database=b"no database").make()
    assert records(BackupDamaged, BACKUP) == [False]
