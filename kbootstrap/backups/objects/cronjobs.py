"""Which CronJobs have missed a run, and so start a Job as soon as their controller sees them."""

import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from kbootstrap.backups.objects.api import Key, Resource
from kbootstrap.backups.objects.kinds import CRONJOB, is_kind, is_terminating
from kbootstrap.kube.client import Object
from kbootstrap.model.values.calendar import cron_fires

CRONJOBS = Resource(*CRONJOB, "cronjobs", True, ("v1",))

_UNIT_SECONDS = {"h": 3600, "m": 60, "s": 1}
_OFFSETS = [timezone(timedelta(minutes=minutes)) for minutes in sorted(range(-12 * 60, 14 * 60 + 1, 15), key=abs)]


def due_cronjobs(items: Iterable[Object], now: datetime) -> list[Key]:
    """Return the CronJobs among `items` that would start at once. An unknown schedule or time zone counts as due."""
    return sorted(Key.of(item) for item in items if is_kind(item, CRONJOB) and _is_due(item, now))


def _is_due(cronjob: Object, now: datetime) -> bool:
    """Decide as Kubernetes does (pkg/controller/cronjob, mostRecentScheduleTime)."""
    spec, last = cronjob["spec"], cronjob.get("status", {}).get("lastScheduleTime")
    if spec.get("suspend") or is_terminating(cronjob):
        return False
    since = datetime.fromisoformat(last or cronjob["metadata"]["creationTimestamp"])
    seconds = min((now - since).total_seconds(), spec.get("startingDeadlineSeconds", float("inf")))
    schedule, name = spec["schedule"], spec.get("timeZone")
    if prefixed := re.fullmatch(r"(?:CRON_)?TZ=(\S+) +(.*)", schedule):
        name, schedule = prefixed.groups()
    if schedule.startswith("@every"):
        terms = re.findall(r"([0-9.]+)(h|m(?!s)|s)", schedule)
        return bool(seconds >= sum(float(count) * _UNIT_SECONDS[unit] for count, unit in terms))
    try:
        zone = ZoneInfo(name) if name else _controller_zone(schedule, since) if last else UTC
        return cron_fires(schedule, zone, now - timedelta(seconds=seconds), now)
    except ValueError, ZoneInfoNotFoundError:
        return True


def _controller_zone(schedule: str, last: datetime) -> tzinfo:
    """Infer the controller's time zone, which the API does not show, from the time of the last run."""
    return next((zone for zone in _OFFSETS if cron_fires(schedule, zone, last - timedelta(seconds=1), last)), UTC)
