"""The cluster's own keys for a restore: those of the hosts, completed and made able to read what is restored."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from pathlib import PurePosixPath

from kbootstrap.errors import PkiUnusable
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.pki import key_files
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki import paths
from kbootstrap.pki.authority import Pki
from kbootstrap.pki.recover import PKI_PATHS, Survey, recover_pki
from kbootstrap.pki.rotation import add_readers, parse_valid
from kbootstrap.workflows.archives.backup_keys import BACKUP, backup_pki, require_complete
from kbootstrap.workflows.archives.faults import BackupIncomplete


def restored_keys(
    cluster: Cluster, seen: Mapping[str, Facts], kept: Mapping[PurePosixPath, bytes], now: datetime
) -> Pki:
    """The keys with which the restored cluster goes on.

    On bare hosts they are the backup's. Where hosts have newer CAs or encryption keys, those stay in use, and the
    backup's encryption keys are added to decrypt with. What the backup lacks may be on hosts. Raises PkiUnusable when
    they belong to another cluster, BackupIncomplete when some are nowhere, BackupDamaged when the backup's own do not
    fit together.
    """
    files = key_files(cluster, seen)
    there = {path for found in files.values() for path, content in found.items() if content.strip()}
    require_complete(there | kept.keys(), "what the backup and the hosts have together")
    on_hosts = parse_valid({host: found[paths.ENCRYPTION_CONFIG] for host, found in files.items()})
    of_backup = {path: content for path, content in kept.items() if path != paths.ENCRYPTION_CONFIG or not on_hosts}
    try:
        found = _recovered(files, of_backup, cluster.name, now)
    except PkiUnusable as error:
        if kept.keys() >= set(PKI_PATHS):
            backup_pki(kept, cluster.name)
        raise PkiUnusable(
            "the keys on the hosts are not those of the backup; nothing was changed",
            error.problems,
            hint="`up` on new hosts makes a new cluster with keys of its own: take that off with `kbootstrap reset`,"
            " then restore",
        ) from error
    if found is None:
        raise BackupIncomplete("there are no keys, neither in the backup nor on the hosts")
    encryption = found.encryption
    for older in parse_valid({BACKUP: kept.get(paths.ENCRYPTION_CONFIG, b"")}).values():
        encryption = add_readers(encryption, older)
    return replace(found, encryption=encryption, loaded_encryption={})  # all apiservers stop before any starts again


def _recovered(
    files: Mapping[str, Mapping[PurePosixPath, bytes]], kept: Mapping[PurePosixPath, bytes], name: str, now: datetime
) -> Pki | None:
    """From hosts and backup together; from the hosts alone if a CA of the same cluster was replaced since."""
    try:
        return recover_pki(Survey({**files, BACKUP: kept}), name, now, 1)
    except PkiUnusable:
        shared = any(content and own[path] == content for own in files.values() for path, content in kept.items())
        if not shared:
            raise
    return recover_pki(Survey(files, remains={BACKUP: ("its data",)}), name, now, 1)  # so that nothing is created
