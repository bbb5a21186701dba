"""Select the same data again, although `latest` and relative times have moved on."""

from dataclasses import replace

from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.moments import REVISION


def pinned(selection: BackupSelection, target: str) -> BackupSelection:
    """Return the selection of `target`, which is `ID` or `ID --to REVISION`; unchanged if that is empty."""
    backup_id, _, revision = target.partition(" --to ")
    return (
        replace(selection, backup_id=backup_id, to=REVISION + revision if revision else None) if target else selection
    )
