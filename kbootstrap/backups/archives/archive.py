"""A backup in a local directory: the checks that need no key, and access to its content.

A backup is accepted only if everything matches: the digest of the encrypted file, the digest of each member, and the
two manifests.
"""

import os
import shutil
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from pathlib import Path, PurePosixPath

from kbootstrap.artifacts.store.cache import sha256_of
from kbootstrap.backups.archives.age import decrypt
from kbootstrap.backups.archives.errors import (
    BackupDamaged,
    BackupIncomplete,
    BackupMissing,
    WrongCluster,
    WrongKey,
)
from kbootstrap.backups.archives.manifest import Listing, Manifest, parse_manifest
from kbootstrap.components.etcd.backup import SEALED_KEYS
from kbootstrap.components.node.markers import DNS_PORT, KUBEADM_DEFAULTS, MARKERS
from kbootstrap.errors import CommandFailed
from kbootstrap.facts.installed.signing import SIGNING_KEY
from kbootstrap.layouts.catalogue import OWN, layout_in
from kbootstrap.layouts.layout import Layout
from kbootstrap.pki.encryption import parse_encryption
from kbootstrap.pki.paths import ENCRYPTION_CONFIG
from kbootstrap.pki.recover import KEY_FILES
from kbootstrap.pki.rotation import with_retired_keys
from kbootstrap.pki.rotation_record import newest_record
from kbootstrap.private import private_dir
from kbootstrap.steps.file import File

MANIFEST = "manifest.json"
DATABASE = "etcd.db"
KEYS = "keys.tar"
INVENTORY = "inventory.yml"
MEMBERS = (MANIFEST, DATABASE, KEYS, INVENTORY)
"""Members of the encrypted tar archive, in order."""


@dataclass(frozen=True, slots=True)
class Archive:
    """A decrypted and verified backup. Its files are deleted when the context that opened it exits."""

    manifest: Manifest
    directory: Path
    keys: Mapping[PurePosixPath, bytes] = field(repr=False)
    """The cluster's key files, by path on a control-plane host. A dedicated etcd host may not have all of them."""
    markers: tuple[File, ...] = ()
    """The files from which the cluster takes its defaults."""
    layout: Layout = OWN
    """The cluster's layout when the backup was taken."""
    signing_key: bytes = field(default=b"", repr=False)
    """The content of the file with the key that signs backups; empty if the cluster had none."""

    @property
    def database(self) -> Path:
        """The snapshot to pass to `etcdutl snapshot restore`."""
        return self.directory / DATABASE

    @property
    def inventory(self) -> Path:
        """The path of the inventory file that was saved in the backup."""
        return self.directory / INVENTORY


def check_archive(directory: Path, backup_id: str, cluster: str) -> Listing:
    """Check, without the key, that a backup is complete, intact and from this cluster. Raises BackupUnusable."""
    listing = read_listing(directory, backup_id)
    if listing.cluster != cluster:
        raise WrongCluster(
            f"{listing.id} is a backup of the cluster {listing.cluster!r}, not of {cluster!r}",
            hint="pass that cluster's inventory with -i",
        )
    encrypted = directory / listing.file.name
    if not encrypted.is_file():
        raise BackupIncomplete(f"{listing.file.name} is missing beside {backup_id}.json in {directory}")
    size = encrypted.stat().st_size
    if size != listing.file.bytes:
        kind = "is empty" if size == 0 else "is truncated" if size < listing.file.bytes else "is too long"
        raise BackupDamaged(f"the backup file {encrypted.name} {kind}: {size} bytes, expected {listing.file.bytes}")
    if sha256_of(encrypted) != listing.file.sha256:
        raise BackupDamaged(f"{encrypted.name} is corrupt: its SHA-256 does not match")
    return listing


def read_listing(directory: Path, backup_id: str) -> Listing:
    """Read `ID.json`, the last file that a backup writes. Raises BackupUnusable."""
    path = directory / f"{backup_id}.json"
    try:
        listing = parse_manifest(Listing, path.read_bytes(), path.name)
    except FileNotFoundError:
        if (directory / f"{backup_id}.tar.age").exists():
            raise BackupIncomplete(f"{path.name} is missing: the backup was never finished") from None
        raise BackupMissing(f"there is no backup {backup_id} in {directory}") from None
    except OSError as error:
        raise CommandFailed(f"{path} cannot be read: {error.strerror}") from error
    if listing.id != backup_id or listing.file.name != f"{backup_id}.tar.age":
        raise BackupDamaged(f"{path.name} refers to {listing.id} in {listing.file.name}: it was renamed or altered")
    return listing


@contextmanager
def open_archive(
    directory: Path,
    backup_id: str,
    identity: Path,
    cluster: str,
    extra_keys: Mapping[PurePosixPath, bytes] = frozendict(),
) -> Iterator[Archive]:
    """Unpack a backup into a private temporary directory that is removed on exit.

    `identity` is the age private key. `extra_keys` has the cluster keys that the backup lacks. Raises
    BackupUnusable if any check fails.
    """
    listing = check_archive(directory, backup_id, cluster)
    with private_dir() as unpacked:
        tar = unpacked / "backup.tar"
        try:
            decrypt(directory / listing.file.name, tar, identity)
        except WrongKey as error:
            if listing.recipients:
                error.hint = f"use the private key of {' or '.join(listing.recipients)}"
            raise
        _unpack(tar, unpacked, listing)
        tar.unlink()
        _require_members(unpacked, listing)
        try:
            members = read_members(unpacked / KEYS)
            if not extra_keys and (sealed := members.get(str(SEALED_KEYS.relative_to("/")))):
                (unpacked / SEALED_KEYS.name).write_bytes(sealed)
                decrypt(unpacked / SEALED_KEYS.name, tar, identity)
                members |= read_members(tar)
        except (tarfile.TarError, EOFError) as error:
            raise BackupDamaged(f"the backup's {KEYS} is not a tar archive: {error}") from None
        keys = _with_export(select_keys(members), extra_keys, listing.manifest.made)
        markers = tuple(marker for marker in MARKERS if str(marker.path.relative_to("/")) in members)
        layout = layout_in((unpacked / INVENTORY).read_text(encoding="utf-8", errors="replace"))
        markers = (KUBEADM_DEFAULTS, DNS_PORT) if layout.tool else markers
        signing_key = members.get(str(SIGNING_KEY.relative_to("/")), b"")
        yield Archive(listing.manifest, unpacked, keys, markers, layout, signing_key)


def _unpack(tar: Path, unpacked: Path, listing: Listing) -> None:
    """Extract the backup's expected files (MEMBERS) into `unpacked`, ignoring the tar's paths, links and modes."""
    try:
        with tarfile.open(tar, mode="r:") as archive:
            for member in archive:
                name = member.name.removeprefix("./")
                content = archive.extractfile(member) if name in MEMBERS and member.isfile() else None
                if content is not None:
                    with open(unpacked / name, "wb", opener=partial(os.open, mode=0o600)) as target:
                        shutil.copyfileobj(content, target)
    except (tarfile.TarError, EOFError) as error:
        raise BackupDamaged(f"{listing.file.name} does not contain a tar archive: {error}") from None
    except OSError as error:
        raise CommandFailed(f"{listing.id} could not be unpacked in {unpacked}: {error.strerror}") from error


def _require_members(unpacked: Path, listing: Listing) -> None:
    missing = [name for name in MEMBERS if not (unpacked / name).exists()]
    if missing:
        raise BackupIncomplete(f"{listing.file.name} does not contain {', '.join(missing)}")
    manifest = parse_manifest(Manifest, (unpacked / MANIFEST).read_bytes(), f"{MANIFEST} in {listing.file.name}")
    if manifest != listing.manifest:
        raise BackupDamaged(f"{listing.id}.json and the manifest in {listing.file.name} differ: one was altered")
    for name in MEMBERS[1:]:
        expected = manifest.files.get(name)
        if expected is None:
            raise BackupDamaged(f"the manifest of {listing.id} has no entry for {name}")
        size = (unpacked / name).stat().st_size
        if size != expected.bytes or sha256_of(unpacked / name) != expected.sha256:
            raise BackupDamaged(f"{name} in {listing.file.name} does not match its manifest ({size} bytes)")


def read_members(tar: Path) -> dict[str, bytes]:
    """Read the regular files of a small tar archive, by name. Raises TarError or EOFError."""
    with tarfile.open(tar) as archive:
        files = ((member.name, archive.extractfile(member)) for member in archive if member.isfile())
        return {name.removeprefix("./"): file.read() for name, file in files if file}


def _with_export(
    own: Mapping[PurePosixPath, bytes], exported: Mapping[PurePosixPath, bytes], made: datetime
) -> dict[PurePosixPath, bytes]:
    """Complete the keys of a backup that was `made` at that time with exported ones, which may have been rotated since.

    The export's CAs then replace the backup's, and the encryption keys that were dropped meanwhile come back.
    """
    rotation, keys = newest_record([exported]), dict(exported)
    if rotation.retired_encryption:
        keys[ENCRYPTION_CONFIG] = with_retired_keys(parse_encryption(keys[ENCRYPTION_CONFIG]), rotation, made).content
    return keys | {path: content for path, content in own.items() if not rotation.is_retired(content)}


def select_keys(members: Mapping[str, bytes]) -> dict[PurePosixPath, bytes]:
    """Select the cluster's keys among an archive's members, by path on a control-plane host."""
    by_path = {PurePosixPath("/") / name: content for name, content in members.items()}
    return {path: by_path[path] for path in KEY_FILES if path in by_path}
