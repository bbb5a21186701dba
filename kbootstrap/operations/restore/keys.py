"""The cluster's keys for a restore: the hosts' keys, plus those from the backup that are needed to read its data."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from pathlib import PurePosixPath

from kbootstrap.backups.archives.backup_keys import BACKUP, backup_pki, require_complete
from kbootstrap.backups.archives.errors import BackupIncomplete
from kbootstrap.errors import PkiUnusable
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.pki import key_files
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.kms import without_plugins
from kbootstrap.pki.recover import PKI_PATHS, PkiScan, recover_pki
from kbootstrap.pki.rotation import add_readers, exclusive_keys, parse_valid, with_retired_keys
from kbootstrap.pki.rotation_record import PAIRS, Key

_ENCRYPTION = PathState(paths.ENCRYPTION_CONFIG)


def restored_keys(
    cluster: Cluster, facts: Mapping[str, Facts], backup_keys: Mapping[PurePosixPath, bytes], made: datetime
) -> Pki:
    """Determine the keys that the cluster uses after the restore of a backup that was `made` at that time.

    Bare hosts get the backup's keys. Newer CAs or encryption keys on the hosts stay in use, and the backup's encryption
    keys are added for decryption. Keys that the backup lacks may come from the hosts. Raises PkiUnusable if the hosts'
    keys belong to another cluster, BackupIncomplete if a key is in neither place, and BackupDamaged if the backup's
    keys are inconsistent.
    """
    files = key_files(cluster, facts)
    present = {path for contents in files.values() for path, content in contents.items() if content.strip()}
    require_complete(present | backup_keys.keys(), "the combined key set of the backup and the hosts")
    on_hosts = parse_valid({host: contents[paths.ENCRYPTION_CONFIG] for host, contents in files.items()})
    from_backup = {
        path: content for path, content in backup_keys.items() if path != paths.ENCRYPTION_CONFIG or not on_hosts
    }
    try:
        pki = _recover_keys(files, from_backup, cluster.name, made)
    except PkiUnusable as error:
        if backup_keys.keys() >= set(PKI_PATHS):
            backup_pki(backup_keys, cluster.name)
        raise PkiUnusable(
            "the keys on the hosts do not match the backup",
            error.problems,
            hint="`up` on new hosts creates a new cluster with its own keys: remove it with `kbootstrap reset`,"
            " then restore",
        ) from error
    if pki is None:
        raise BackupIncomplete("neither the backup nor the hosts have any keys or CAs of the cluster")
    encryption = with_retired_keys(pki.encryption, pki.rotation, made)
    for older in parse_valid({BACKUP: backup_keys.get(paths.ENCRYPTION_CONFIG, b"")}).values():
        unneeded = (plugin for plugin in encryption.plugins if plugin not in (*pki.encryption.plugins, *older.plugins))
        encryption = add_readers(without_plugins(encryption, tuple(unneeded)), older)
    return replace(pki, encryption=encryption, loaded_encryption={})  # all apiservers stop before any starts again


def describe_keys(
    pki: Pki, facts_by_host: Mapping[str, Facts], backup_keys: Mapping[PurePosixPath, bytes]
) -> Iterator[str]:
    """Say which of the backup's keys come back, if the keys that `restored_keys` chose are not just the hosts' own."""
    on_hosts = {
        path for path in PKI_PATHS for facts in facts_by_host.values() if facts.get(PathState(path), ABSENT).content
    }
    retired = [key for key, (_, private) in PAIRS.items() if pki.rotation.is_retired(backup_keys.get(private, b""))]
    if retired:
        yield f"the backup is from before a rotation of {', '.join(retired)}: the hosts' newer keys stay in use"
    if Key.SERVICE_ACCOUNT in retired:
        yield "its service account token Secrets have invalid tokens: `kbootstrap rotate service-account` renews them"
    if not on_hosts:
        yield "the backup's CAs and keys come back: if they were rotated after a leak, run `kbootstrap rotate all`"
    elif configs := parse_valid(
        {host: facts.get(_ENCRYPTION, ABSENT).content for host, facts in facts_by_host.items()}
    ):
        for key in exclusive_keys(pki.encryption, [*configs.values()]):
            yield f"the encryption key {key} comes back, to read Secrets: `kbootstrap rotate encryption` drops it again"


def _recover_keys(
    files: Mapping[str, Mapping[PurePosixPath, bytes]],
    backup_keys: Mapping[PurePosixPath, bytes],
    name: str,
    now: datetime,
) -> Pki | None:
    """Recover the Pki from the hosts and the backup, or from the hosts alone if a CA was replaced since the backup."""
    try:
        return recover_pki(PkiScan({**files, BACKUP: backup_keys}), name, now, 1)
    except PkiUnusable:
        shared = any(
            content and own[path] == content for own in files.values() for path, content in backup_keys.items()
        )
        if not shared:
            raise
    return recover_pki(PkiScan(files, remnants={BACKUP: ("its data",)}), name, now, 1)  # so that nothing is created
