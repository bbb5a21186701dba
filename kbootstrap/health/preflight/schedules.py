"""Check that the schedule of backups works in a host's time zone."""

from collections.abc import Iterator, Sequence
from typing import Any

from kbootstrap.components.cluster.volume_backup import schedule_of
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.schedules import SkippedRun
from kbootstrap.model.cluster import Cluster, Host, backs_up_volumes


def schedule_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `check_schedule` needs."""
    wanted = cluster.settings.backup
    event = schedule_of(wanted) if backs_up_volumes(cluster, host) else wanted.schedule if host.is_etcd else None
    return (SkippedRun(event),) if event else ()


def check_schedule(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Warn of a backup that systemd will skip."""
    for before in filter(None, (facts.get(fact, None) for fact in schedule_facts(cluster, host))):
        yield Problem.of(
            host.name,
            "clock-backup-skipped",
            f"the backup after that of {before:%Y-%m-%d} will be skipped: daylight saving time begins, and its hour"
            " does not exist",
            "set `backup.schedule` to a later hour, or to a time in UTC: '0 5 * * *', '*-*-* 02:00 UTC'",
            warning=True,
        )
