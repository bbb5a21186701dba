"""The cluster's keys in a backup."""

from collections.abc import Collection, Mapping
from datetime import UTC, datetime
from pathlib import PurePosixPath

from kbootstrap.backups.archives.archive import KEYS, Archive
from kbootstrap.backups.archives.errors import BackupDamaged, BackupIncomplete
from kbootstrap.errors import PkiUnusable
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.create import ETCD_CA
from kbootstrap.pki.issue import create_ca
from kbootstrap.pki.recover import PKI_PATHS, PkiScan, recover_pki

BACKUP = "the backup"
"""Stands in for a hostname when the keys come from a backup."""
_MISMATCH_HINT = "a file for --keys must be exported after the last rotation; without one, try another backup"


def require_complete(found: Collection[PurePosixPath], where: str) -> None:
    """Raise BackupIncomplete if `found` lacks a cluster CA, key or encryption file that cannot be regenerated."""
    missing = [str(path) for path in PKI_PATHS if path not in found and path != paths.SERVICE_ACCOUNT_PUBLIC]
    if missing:
        raise BackupIncomplete(
            f"{where} lacks {', '.join(missing)}: encrypted data would be unreadable",
            hint="a dedicated etcd host lacks these: pass the file from `kbootstrap backup export-keys` to --keys",
        )


def keys_with_etcd_ca(archive: Archive, days: int) -> Mapping[PurePosixPath, bytes]:
    """Return a backup's keys, with a new etcd CA if another tool has kept its key elsewhere. No data depends on it."""
    if not archive.layout.tool or paths.ETCD_CA_KEY in archive.keys:
        return archive.keys
    ca = create_ca(ETCD_CA, archive.manifest.cluster, datetime.now(UTC), days)
    return {**archive.keys, paths.ETCD_CA_CERTIFICATE: ca.certificate, paths.ETCD_CA_KEY: ca.key}


def backup_pki(keys: Mapping[PurePosixPath, bytes], cluster: str) -> Pki:
    """Load the Pki from a backup. Raises BackupIncomplete, or BackupDamaged if its files are inconsistent."""
    require_complete(keys, KEYS)
    try:
        pki = recover_pki(PkiScan({BACKUP: keys}), cluster, datetime.now(UTC), 1)
    except PkiUnusable as error:
        problems = "\n".join(f"{problem.file}: {problem.message}" for problem in error.problems)
        raise BackupDamaged(
            f"the keys in the backup's {KEYS} are inconsistent", output=problems, hint=_MISMATCH_HINT
        ) from error
    if pki is None:
        raise BackupDamaged(f"there are no keys in the backup's {KEYS}")
    return pki
