"""Local rehearsals with the real etcd and kube-apiserver: a backup is proven, or the error explains why not."""

import json
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from kbootstrap.backups.archives.errors import BackupDamaged, BackupUnusable, Unproven, WrongKey
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.rehearse import Rehearsal, rehearse
from kbootstrap.events import ignore
from kbootstrap.model.cluster import Cluster, Host, Role
from kbootstrap.model.versions import Version
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.encryption import IDENTITY, Encryption, Provider, ensure_key
from tests.support.backup_files import BACKUP, CLUSTER, MADE, BackupFactory
from tests.support.e2e.observe import showing
from tests.support.e2e.small_cluster import KUBERNETES, small_cluster

SECRETS = 1200
"""Enough objects for more than two pages of a list."""


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BackupFactory]:
    """Backups of a real cluster that no longer exists."""
    with small_cluster(tmp_path_factory.mktemp("source")) as cluster:
        for number in range(SECRETS):
            cluster.secret(f"secret-{number}")
        factory = cluster.backup()
    yield factory


@pytest.fixture
def factory(source: BackupFactory, tmp_path: Path) -> BackupFactory:
    return replace(source, directory=tmp_path)


def rehearsed(factory: BackupFactory) -> Rehearsal:
    host = Host("cp1", IPv4Address("198.18.0.11"), frozenset({Role.CONTROL_PLANE, Role.ETCD}))
    cluster = Cluster(CLUSTER, Version.parse(KUBERNETES), (host,))
    return rehearse(cluster, BackupSelection(factory.identity, origin=str(factory.directory)), ignore)


def noted(factory: BackupFactory) -> dict[str, object]:
    """Return the rehearsal record stored next to the backup."""
    value: dict[str, object] = json.loads((factory.directory / f"{BACKUP}.rehearsed.json").read_text())
    return value


def require_nothing_left() -> None:
    assert list(showing("--name=rehearsal")) == []
    assert list(showing("rehearsal.invalid")) == []


def test_a_good_one_is_proven(factory: BackupFactory) -> None:
    factory.make()
    proof = rehearsed(factory)
    assert proof.ok
    assert proof.hash_compared
    assert proof.revision == factory.facts["revision"]
    assert proof.objects["secrets"] == SECRETS
    assert noted(factory)["ok"] is True
    assert noted(factory)["id"] == BACKUP
    require_nothing_left()


def flipped(content: bytes, place: int) -> bytes:
    return content[:place] + bytes([content[place] ^ 1]) + content[place + 1 :]


def unproven(factory: BackupFactory, kind: type[BackupUnusable], message: str) -> None:
    with pytest.raises(kind, match=message) as error:
        rehearsed(factory)
    assert noted(factory)["ok"] is False
    assert error.value.message in str(noted(factory)["error"])
    require_nothing_left()


def test_a_database_that_was_altered_before_it_was_encrypted(factory: BackupFactory) -> None:
    broken = replace(factory, database=flipped(factory.database, len(factory.database) // 2))
    broken.make()
    unproven(broken, BackupUnusable, "snapshot")


def test_an_invalid_database(factory: BackupFactory) -> None:
    broken = replace(factory, database=b"no database" * 1000)
    broken.make()
    unproven(broken, BackupDamaged, "etcd cannot read the snapshot")


@pytest.mark.parametrize(("fact", "message"), [("revision", "revision is"), ("hash", "hash is")])
def test_a_manifest_of_another_snapshot(factory: BackupFactory, fact: str, message: str) -> None:
    broken = replace(factory, facts={**factory.facts, fact: factory.facts[fact] + 1})
    broken.make()
    unproven(broken, BackupDamaged, message)


def test_keys_that_the_members_of_the_cluster_did_not_have(factory: BackupFactory) -> None:
    hashed = factory.facts["hashkv"]
    broken = replace(factory, facts={**factory.facts, "hashkv": {**hashed, "hash": hashed["hash"] + 1}})
    broken.make()
    unproven(broken, Unproven, "the restored data does not match the manifest: hash is")


def test_an_encryption_configuration_with_another_key(factory: BackupFactory) -> None:
    broken = replace(factory, pki=replace(factory.pki, encryption=ensure_key()))
    broken.make()
    unproven(broken, Unproven, "cannot read the Secrets with these keys")


def test_edited_keys_and_ca_bundles_are_proven(factory: BackupFactory) -> None:
    """Also that the apiserver tries the next key of a name when one fails, which merging relies on."""
    pki, other = factory.pki, create_pki(CLUSTER, MADE, 3650)
    own, secret = pki.encryption.providers("secrets")[0], other.encryption.providers("secrets")[0].secret
    keys = (Provider("aescbc", "key1", secret), replace(own, secret=secret), own, IDENTITY)
    bundles = {
        name: replace(ca, certificate=getattr(other, name).certificate + ca.certificate)
        for name, ca in (("kubernetes", pki.kubernetes), ("etcd", pki.etcd))
    }
    edited = replace(factory, pki=replace(pki, encryption=Encryption({"secrets": keys}), **bundles))
    edited.make()
    assert rehearsed(edited).objects["secrets"] == SECRETS


def test_inconsistent_keys(factory: BackupFactory) -> None:
    other = create_pki(CLUSTER, MADE, 3650)
    broken = replace(factory, pki=replace(factory.pki, etcd=replace(factory.pki.etcd, key=other.etcd.key)))
    broken.make()
    unproven(broken, BackupDamaged, "are inconsistent")


def test_truncated(factory: BackupFactory) -> None:
    file = factory.make()
    file.write_bytes(file.read_bytes()[:-1])
    unproven(factory, BackupDamaged, "is truncated")


def test_a_wrong_key_does_not_mark_the_backup_as_damaged(factory: BackupFactory) -> None:
    factory.make()
    other = replace(factory, key=BackupFactory(factory.directory).key)
    with pytest.raises(WrongKey, match="not encrypted for the key"):
        rehearsed(other)
    assert not (factory.directory / f"{BACKUP}.rehearsed.json").exists()
