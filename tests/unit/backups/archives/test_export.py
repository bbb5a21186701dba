"""What `backup export-keys` writes, and how it is read again."""

import json
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.backups.archives.archive import open_archive
from kbootstrap.backups.archives.errors import BackupDamaged, WrongCluster, WrongKey
from kbootstrap.backups.archives.export import KIND, METADATA, _write_private, read_exported_keys
from kbootstrap.errors import InvalidInput
from kbootstrap.pki import paths
from kbootstrap.pki.files import pki_files
from kbootstrap.pki.recover import PKI_PATHS
from kbootstrap.steps.sealed import seal
from tests.support.backup_files import BACKUP, CLUSTER, BackupFactory, tar_of

Members = dict[str, bytes]


@pytest.fixture
def factory(tmp_path: Path) -> BackupFactory:
    return BackupFactory(tmp_path)


def members(factory: BackupFactory, **note: object) -> Members:
    metadata = {"kind": KIND, "cluster": CLUSTER, **note}
    keys = {str(file.path).lstrip("/"): file.content for file in pki_files(factory.pki)}
    return {
        METADATA: json.dumps(metadata).encode(),
        **keys,
        "inventory.yml": b"cluster: {}\n",
        "targets/s3/secret": b"s",
    }


def written(factory: BackupFactory, content: Members) -> Path:
    path = factory.directory / "keys.tar.age"
    _write_private(path, seal(content, [str(factory.key.to_public())]))
    return path


def test_all_keys_survive_a_round_trip(factory: BackupFactory) -> None:
    file = written(factory, members(factory))
    assert file.stat().st_mode & 0o777 == 0o600
    assert [path.name for path in factory.directory.iterdir() if path.name.startswith(".")] == []
    found = read_exported_keys(file, factory.identity, CLUSTER)
    assert set(found) == set(PKI_PATHS)
    assert found[paths.CA_KEY] == factory.pki.kubernetes.key


def test_export_completes_a_backup_that_lacks_keys(factory: BackupFactory) -> None:
    def of_etcd_alone(content: Members) -> None:
        content["keys.tar"] = tar_of({"etc/kubernetes/pki/etcd/ca.crt": factory.pki.etcd.certificate})

    factory.make(spoil=of_etcd_alone)
    keys = read_exported_keys(written(factory, members(factory)), factory.identity, CLUSTER)
    with open_archive(factory.directory, BACKUP, factory.identity, CLUSTER) as archive:
        assert set(archive.keys) == {PurePosixPath("/etc/kubernetes/pki/etcd/ca.crt")}
    with open_archive(factory.directory, BACKUP, factory.identity, CLUSTER, keys) as archive:
        assert set(archive.keys) == set(PKI_PATHS)


def test_another_cluster(factory: BackupFactory) -> None:
    file = written(factory, members(factory, cluster="other"))
    with pytest.raises(WrongCluster, match="of the cluster 'other'"):
        read_exported_keys(file, factory.identity, CLUSTER)


def test_another_key(factory: BackupFactory) -> None:
    file = written(factory, members(factory))
    with pytest.raises(WrongKey):
        read_exported_keys(file, BackupFactory(factory.directory).identity, CLUSTER)


@pytest.mark.parametrize(
    "note", [b"", b"[]", b"{}", json.dumps({"kind": "kbootstrap-keys/v9", "cluster": CLUSTER}).encode()]
)
def test_invalid_export(factory: BackupFactory, note: bytes) -> None:
    file = written(factory, {**members(factory), METADATA: note})
    with pytest.raises(BackupDamaged, match="is not a key export"):
        read_exported_keys(file, factory.identity, CLUSTER)
    with pytest.raises(BackupDamaged, match="is not a key export"):
        read_exported_keys(factory.make(), factory.identity, CLUSTER)


def test_unwritable_directory(factory: BackupFactory) -> None:
    (factory.directory / "file").write_text("")
    with pytest.raises(InvalidInput, match="cannot be written"):
        _write_private(factory.directory / "file" / "keys.tar.age", b"")


@pytest.mark.parametrize("name", [".", "missing"])
def test_an_export_that_is_no_file(factory: BackupFactory, name: str) -> None:
    with pytest.raises(InvalidInput, match="is not a readable file"):
        read_exported_keys(factory.directory / name, factory.identity, CLUSTER)
