"""Errors for unusable backups: one type per kind of fault, so that the user can tell which copy to try next."""

from kbootstrap.errors import Advice, KbootstrapError

_NEXT = Advice("try another backup: see {}", "backup list")


class BackupUnusable(KbootstrapError):
    """A backup cannot be used. Nothing has been changed."""

    exit_code = 9
    code = "backup-unusable"

    def __init__(self, message: str, *, output: str | None = None, hint: str = _NEXT) -> None:
        super().__init__(message, output=output, hint=hint)


class BackupMissing(BackupUnusable):
    """The requested backup does not exist, or there are no backups."""


class BackupIncomplete(BackupUnusable):
    """Part of a backup is missing: it was never finished, or only partly copied."""


class BackupDamaged(BackupUnusable):
    """A backup is corrupt: truncated, altered or empty."""


class BackupForged(BackupUnusable):
    """A backup lacks a valid signature of the cluster's hosts."""


class WrongKey(BackupUnusable):
    """A backup was not encrypted for this key, or the key cannot be read."""


class WrongCluster(BackupUnusable):
    """A backup is from another cluster."""


class WrongVersion(BackupUnusable):
    """A backup was created by a version whose format this one cannot read."""


class Unproven(BackupUnusable):
    """A backup failed a test restore: etcd or the API server rejects its data, or the data and its manifest differ."""
