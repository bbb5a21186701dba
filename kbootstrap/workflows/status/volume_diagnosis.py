"""Diagnose the backups of local-path volumes."""

from collections.abc import Iterator

from kbootstrap.components.cluster.volume_backup import SERVICE, TIMER
from kbootstrap.errors import Advice, Problem
from kbootstrap.model.sections.settings import Settings
from kbootstrap.workflows.status.backups import OVERDUE
from kbootstrap.workflows.status.status import Status


def diagnose_volume_backups(status: Status, _: Settings) -> Iterator[Problem]:
    """Report volume backups that have failed or are overdue."""
    if status.backups is None:
        return
    interval = status.backups.interval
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
