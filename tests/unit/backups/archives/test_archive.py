"""Reading backups: a valid one opens completely, and an invalid one gets a specific error."""

import json
import tempfile
from collections.abc import Callable
from pathlib import Path

import pyrage  # type: ignore[import-untyped]
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from kbootstrap.backups.archives.archive import check_archive, open_archive
from kbootstrap.backups.archives.errors import (
    BackupDamaged,
    BackupIncomplete,
    BackupMissing,
    BackupUnusable,
    WrongCluster,
    WrongKey,
    WrongVersion,
)
from kbootstrap.pki import paths
from tests.support.backup_files import BACKUP, CLUSTER, BackupFactory, manifest_entry


@pytest.fixture
def factory(tmp_path: Path) -> BackupFactory:
    return BackupFactory(tmp_path)


@pytest.fixture
def scratch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The parent of temporary directories."""
    directory = tmp_path / "tmp"
    directory.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(directory))
    return directory


def try_to_open(factory: BackupFactory, identity: Path | None = None) -> None:
    with open_archive(factory.directory, BACKUP, identity or factory.identity, CLUSTER):
        pass


def test_valid_backup_opens_and_leaves_nothing_behind(factory: BackupFactory, scratch: Path) -> None:
    factory.make()
    with open_archive(factory.directory, BACKUP, factory.identity, CLUSTER) as archive:
        assert archive.database.read_bytes() == factory.database
        assert archive.manifest.revision == 42
        assert archive.keys[paths.CA_KEY] == factory.pki.kubernetes.key
        assert archive.directory.stat().st_mode & 0o077 == 0
        assert not (archive.directory / "backup.tar").exists()
        assert archive.directory.parent == scratch
    assert list(scratch.iterdir()) == []


def test_ssh_key_works_as_an_identity(factory: BackupFactory) -> None:
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    key = Ed25519PrivateKey.generate()
    public = key.public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
    )
    file = factory.make()
    encrypted = pyrage.encrypt(
        pyrage.decrypt(file.read_bytes(), [factory.key]), [pyrage.ssh.Recipient.from_str(public.decode())]
    )
    replace_archive(factory.directory, encrypted)
    identity = factory.directory / "id_ed25519"
    identity.write_bytes(private)
    try_to_open(factory, identity)


def replace_archive(directory: Path, encrypted: bytes) -> None:
    """Replace the encrypted file, with a matching listing."""
    listing = json.loads((directory / f"{BACKUP}.json").read_text())
    listing["file"] |= manifest_entry(encrypted)
    (directory / f"{BACKUP}.tar.age").write_bytes(encrypted)
    (directory / f"{BACKUP}.json").write_text(json.dumps(listing))


def truncate(factory: BackupFactory, file: Path) -> None:
    file.write_bytes(file.read_bytes()[:-100])


def empty(factory: BackupFactory, file: Path) -> None:
    file.write_bytes(b"")


def flip(factory: BackupFactory, file: Path) -> None:
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.write_bytes(content)


def truncate_and_relist(factory: BackupFactory, file: Path) -> None:
    replace_archive(factory.directory, file.read_bytes()[:-100])


def flip_and_relist(factory: BackupFactory, file: Path) -> None:
    flip(factory, file)
    replace_archive(factory.directory, file.read_bytes())


def empty_and_relist(factory: BackupFactory, file: Path) -> None:
    replace_archive(factory.directory, b"")


def no_file(factory: BackupFactory, file: Path) -> None:
    file.unlink()


def no_listing(factory: BackupFactory, file: Path) -> None:
    (factory.directory / f"{BACKUP}.json").unlink()


def neither(factory: BackupFactory, file: Path) -> None:
    no_file(factory, file)
    no_listing(factory, file)


def half_a_listing(factory: BackupFactory, file: Path) -> None:
    path = factory.directory / f"{BACKUP}.json"
    path.write_bytes(path.read_bytes()[:200])


def empty_listing(factory: BackupFactory, file: Path) -> None:
    (factory.directory / f"{BACKUP}.json").write_bytes(b"")


def listing_with(key: str, value: object) -> Callable[[BackupFactory, Path], None]:
    def spoil(factory: BackupFactory, file: Path) -> None:
        path = factory.directory / f"{BACKUP}.json"
        path.write_text(json.dumps({**json.loads(path.read_text()), key: value}))

    return spoil


@pytest.mark.parametrize(
    ("spoil", "kind", "says"),
    [
        (truncate, BackupDamaged, "is truncated"),
        (empty, BackupDamaged, "is empty"),
        (flip, BackupDamaged, "its SHA-256 does not match"),
        (truncate_and_relist, BackupDamaged, "truncated or altered"),
        (flip_and_relist, BackupDamaged, "truncated or altered"),
        (empty_and_relist, BackupDamaged, "cannot be decrypted"),
        (no_file, BackupIncomplete, "is missing beside"),
        (no_listing, BackupIncomplete, "was never finished"),
        (neither, BackupMissing, "there is no backup"),
        (half_a_listing, BackupDamaged, "not a backup manifest"),
        (empty_listing, BackupDamaged, "is empty"),
        (listing_with("cluster", "other"), WrongCluster, "of the cluster 'other', not of 'demo'"),
        (listing_with("kind", "kbootstrap-backup/v9"), WrongVersion, "not of kind"),
        (listing_with("revision", 43), BackupDamaged, "differ: one was altered"),
        (listing_with("id", "demo-20261121T070000Z-cp1"), BackupDamaged, "was renamed or altered"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_each_fault_has_its_own_error(
    factory: BackupFactory,
    scratch: Path,
    spoil: Callable[[BackupFactory, Path], None],
    kind: type[BackupUnusable],
    says: str,
) -> None:
    spoil(factory, factory.make())
    with pytest.raises(kind, match=says) as error:
        try_to_open(factory)
    assert error.value.hint
    assert list(scratch.iterdir()) == []


@pytest.mark.parametrize(
    ("after", "kind", "says"),
    [
        (lambda members: members.pop("etcd.db"), BackupIncomplete, "does not contain etcd.db"),
        (lambda members: members.pop("keys.tar"), BackupIncomplete, "does not contain keys.tar"),
        (lambda members: members.pop("manifest.json"), BackupIncomplete, "does not contain manifest.json"),
        (lambda members: members.update({"etcd.db": b"another database"}), BackupDamaged, "etcd.db .* does not match"),
        (lambda members: members.update({"manifest.json": b"{}"}), BackupDamaged, "not a backup manifest"),
    ],
)
def test_members_must_match_the_manifest(
    factory: BackupFactory,
    scratch: Path,
    after: Callable[[dict[str, bytes]], None],
    kind: type[BackupUnusable],
    says: str,
) -> None:
    factory.make(after=after)
    with pytest.raises(kind, match=says):
        try_to_open(factory)
    assert list(scratch.iterdir()) == []


def test_no_tar_inside(factory: BackupFactory) -> None:
    factory.make()
    replace_archive(factory.directory, pyrage.encrypt(b"no tar" * 1000, [factory.key.to_public()]))
    with pytest.raises(BackupDamaged, match="does not contain a tar archive"):
        try_to_open(factory)


def test_partial_key_set_is_read(factory: BackupFactory) -> None:
    factory.make(spoil=lambda members: members.update({"keys.tar": members["keys.tar"][:1024] + bytes(1024)}))
    with open_archive(factory.directory, BACKUP, factory.identity, CLUSTER) as archive:
        assert archive.keys == {paths.CA_KEY: factory.pki.kubernetes.key}


def test_keys_that_are_not_a_tar_archive(factory: BackupFactory) -> None:
    factory.make(spoil=lambda members: members.update({"keys.tar": b"no tar" * 1000}))
    with pytest.raises(BackupDamaged, match=r"keys\.tar is not a tar archive"):
        try_to_open(factory)


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (f"{pyrage.x25519.Identity.generate()}\n", "was not encrypted for the key"),
        ("", "is empty"),
        ("# only a comment\n", "is empty"),
        ("AGE-SECRET-KEY-1NONSENSE\n", "contains no age identity"),
        ("something else\n", "contains no age identity"),
    ],
    ids=["another", "empty", "comment", "damaged", "none"],
)
def test_wrong_key_is_reported_as_such(factory: BackupFactory, scratch: Path, content: str, says: str) -> None:
    factory.make()
    identity = factory.directory / "wrong.txt"
    identity.write_text(content)
    with pytest.raises(WrongKey, match=says) as error:
        try_to_open(factory, identity)
    assert "NONSENSE" not in str(error.value)
    assert list(scratch.iterdir()) == []


def test_no_key_at_all(factory: BackupFactory) -> None:
    factory.make()
    with pytest.raises(WrongKey, match="cannot be read: No such file"):
        try_to_open(factory, factory.directory / "nowhere")


def test_damage_is_detected_without_the_key(factory: BackupFactory) -> None:
    file = factory.make()
    assert check_archive(factory.directory, BACKUP, CLUSTER).file.bytes == file.stat().st_size
    flip(factory, file)
    with pytest.raises(BackupDamaged):
        check_archive(factory.directory, BACKUP, CLUSTER)


def test_members_are_not_extracted_outside_the_directory(factory: BackupFactory, scratch: Path) -> None:
    factory.make(after=lambda members: members.update({"../../escaped": b"x", "etc/passwd": b"x"}))
    with open_archive(factory.directory, BACKUP, factory.identity, CLUSTER) as archive:
        names = {path.name for path in archive.directory.iterdir()}
    assert names == {"manifest.json", "etcd.db", "keys.tar", "inventory.yml"}
    assert not (scratch.parent / "escaped").exists()


@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(place=st.floats(0, 1, exclude_max=True), bit=st.integers(0, 7))
def test_flipped_bit_is_detected_even_if_the_listing_matches(factory: BackupFactory, place: float, bit: int) -> None:
    content = bytearray(factory.make().read_bytes())
    content[int(place * len(content))] ^= 1 << bit
    replace_archive(factory.directory, bytes(content))
    with pytest.raises(BackupUnusable):
        try_to_open(factory)
