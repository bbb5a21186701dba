"""Prune an append-only target from this machine, by the same policy as the hosts apply elsewhere."""

from datetime import datetime, timedelta

from kbootstrap.backups.archives.targets import TargetDirectory
from kbootstrap.facts.installed.changes import CHANGES, DAMAGED, parse_segment
from kbootstrap.facts.installed.moments import query_moments
from kbootstrap.model.sections.backup import Keep


def prune_target(target: TargetDirectory, owner: str, keep: Keep, now: datetime, *, dry_run: bool) -> list[str]:
    """Delete the expired backups of the cluster with the ID `owner`, and describe them. Raises CommandFailed.

    A compromised host can add backups to displace the real ones. So those of the last `protected_days` all stay, and
    do not count toward the policy.
    """
    location = target.location()
    paths = {path.rpartition("/")[2]: f"{CHANGES}/{path}" for path in target.files(CHANGES)}
    segments = {name: one for name in paths if (one := parse_segment(name.removesuffix(DAMAGED)))}
    protected = now - timedelta(days=keep.protected_days)
    limit = min(protected, now - timedelta(hours=keep.changes_hours))
    copies = [copy for copy in location.copies() if copy.created < protected]
    decisions = query_moments(
        "retention", copies, segments, "segment", owner=owner or "-", limit=int(limit.timestamp()), **keep.periods
    )
    dropped, expired = ({name for word, name, *_ in decisions if word == wanted} for wanted in ("drop", "expired"))
    if not dry_run:
        target.delete(f"{name}.json" for name in dropped)  # first, so that a partly deleted backup is not listed
        target.delete(
            [*(name for name in location.sizes if name.partition(".")[0] in dropped), *(paths[one] for one in expired)]
        )
    changes = [f"changes until {segments[max(expired)].until:%Y-%m-%dT%H:%M:%SZ}"] if expired else []
    return [*sorted(dropped, reverse=True), *changes]
