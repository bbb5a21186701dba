"""Diagnose the backups of local-path volumes."""

from collections.abc import Iterator
from datetime import timedelta

from kbootstrap.agent.volumes.config import LOCAL_PATH
from kbootstrap.components.cluster.volume_backup import SERVICE, TIMER, schedule_of
from kbootstrap.errors import Advice, Problem
from kbootstrap.grouping import grouped
from kbootstrap.health.status.backups import OVERDUE
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings


def diagnose_volume_backups(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report volume backups that have failed or are overdue."""
    if status.backups is None:
        return
    is_daily = schedule_of(settings.backup) != settings.backup.schedule
    interval = timedelta(days=1) if is_daily else status.backups.interval
    for host, run in status.backups.volumes.items():
        at, retry = f"{run.at:%Y-%m-%dT%H:%M:%SZ}", Advice("{}", f"backup run --limit {host}")
        for failure in run.failures:
            what = f"its last volume backup ({at}) failed: {failure}"
            yield Problem.of(
                host,
                "volume-backup-failed",
                what,
                "fix the cause, then " + retry + f"; on the host: journalctl -u {SERVICE}",
            )
        if interval is not None and status.seen_at - run.at > OVERDUE * interval:
            what = f"its volume backup is overdue: the last one ended at {at}, and one is due every {interval}"
            yield Problem.of(
                host, "volume-backup-overdue", what, retry + f"; on the host: systemctl list-timers {TIMER}"
            )


def claims_without_backup(status: Status, settings: Settings) -> Iterator[Problem]:
    """Warn of the claims for which no node reports a backup."""
    runs = status.backups.volumes.values() if status.backups else ()
    saved = {volume.name for run in runs for volume in run.volumes if volume.last_good or volume.since}
    lacking = (claim for claim in status.claims or () if claim.volume not in saved)
    for is_local_path, claims in grouped(lacking, lambda claim: claim.provisioner == LOCAL_PATH).items():
        advice: str = Advice("{} takes one", "backup run")
        if not is_local_path:
            advice = "kbootstrap backs up only local-path volumes: use the tools of their storage"
        elif not settings.backup.volumes:
            advice = Advice("set `backup.volumes` and a target, then {}", "up")
        what = f"no backup is known of {', '.join(claim.name for claim in claims)}"
        advice += "; the annotation kbootstrap.io/backup=false excludes a claim"
        yield Problem.of("claims", "volume-backup-missing", what, advice, warning=True)
