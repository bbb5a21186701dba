"""Prune an append-only target from this machine, by the same policy as the hosts apply elsewhere."""

from collections.abc import Collection
from datetime import datetime, timedelta

from kbootstrap.agent.storage.moments import History
from kbootstrap.agent.storage.names import CHANGES
from kbootstrap.agent.storage.retention import expire
from kbootstrap.backups.archives.targets import TargetDirectory
from kbootstrap.model.sections.backup import Keep


def prune_target(
    target: TargetDirectory, owner: str, signers: Collection[str], keep: Keep, now: datetime, *, dry_run: bool
) -> list[str]:
    """Delete the expired backups of the cluster with the ID `owner`, and describe them. Raises CommandFailed.

    A compromised host can add backups to displace the real ones. So those of the last `protected_days` all stay, and
    do not count toward the policy. Nor do those that the `signers` have not made.
    """
    location = target.location()
    paths = {path.rpartition("/")[2]: f"{CHANGES}/{path}" for path in target.files(CHANGES)}
    protected = now - timedelta(days=keep.protected_days)
    limit = min(protected, now - timedelta(hours=keep.changes_hours))
    snapshots = (
        copy.snapshot() for copy in location.copies(signers) if copy.created < protected and not copy.author.fault
    )
    expired = expire(History(snapshots, paths, owner), keep.periods, limit.timestamp(), now.timestamp())
    if not dry_run:
        dropped = set(expired.backups)
        target.delete(f"{name}.json" for name in dropped)  # first, so that a partly deleted backup is not listed
        files = (name for name in location.sizes if name.partition(".")[0] in dropped)
        target.delete([*files, *(paths[name] for name in expired.segments if name in paths)])
    return expired.describe()
