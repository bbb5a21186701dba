"""The moment that `--to` names: a time or an etcd revision."""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from itertools import product

from kbootstrap.errors import InvalidInput

Moment = datetime | int
"""A time with its zone, or an etcd revision."""

_SECONDS = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86400),
}
_TERM = re.compile(r"([0-9]{1,5}) ?([a-z]+) ?")
_TIME = re.compile(
    r"(?:(?:MON|TUE|WED|THU|FRI|SAT|SUN),? )?(?:(?P<day>[^:]+?)[ T])?"
    r"(?P<hour>\d\d?)(?P<rest>:\d\d(?P<seconds>:\d\d(?:[.,]\d+)?)?|(?= ?[AP]M)) ?(?P<half>[AP]M)?"
    r" ?(?P<offset>[+-]\d\d(?::?\d\d)?)? ?(?P<zone>[A-Z]{1,5}|(?<= )[+-]\d+)?(?P<year> \d{4})?",
    re.ASCII,
)
"""RFC 3339, a time of day, and what kubectl, helm, journalctl and date print."""
_DAYS_AGO = {"TODAY": 0, "YESTERDAY": 1}
_HINT = "write 14:02, '10m ago', 2026-11-21T14:02:00+01:00, or an etcd revision; without a zone, this machine's is used"

REVISION = "rev:"
"""Marks a number as a revision, although it could be read as a time."""
_ERA, _REPLAYED = 10**12, 999 * 10**9
"""The last thousandth of every 10^12 revisions is reserved for replayed objects. A restore's bump skips it."""


def replay_start(revision: int) -> int:
    """Return the revision at which the replay up to `revision` starts. No cluster has had it, so --to can refuse it."""
    return revision - revision % _ERA + _REPLAYED + revision % 10**8


def parse_moment(text: str, now: datetime) -> Moment:
    """Parse a revision, a time, a time of day (its last occurrence) or `10m ago`. Raises InvalidInput."""
    text = " ".join(text.split()).strip('"')
    if re.fullmatch(f"({REVISION})?[0-9]{{1,19}}", text):
        return _parse_revision(text, now)
    moment = None
    with suppress(ValueError, KeyError, OverflowError):
        moment = _parse_time(text, now)
    if moment is None:
        raise InvalidInput(f"--to: {text!r} is neither a time nor a revision", hint=_HINT)
    if moment > now:
        raise InvalidInput(f"--to: {text} is in the future; it is now {describe_time(now)}", hint=_HINT)
    return moment


def refuse_time_of_day(text: str, since: datetime, now: datetime) -> None:
    """Raise InvalidInput if a revision such as 1402 can also be read as a time of day after `since`."""
    if re.fullmatch("([01]?[0-9]|2[0-3])[0-5][0-9]", text):
        moment = _parse_time(f"{text[:-2]}:{text[-2:]}", now)
        if moment and moment >= since:
            raise _ambiguous(text, describe_time(moment), f"{REVISION}{int(text)}")


def _ambiguous(text: str, *readings: str) -> InvalidInput:
    return InvalidInput(f"--to: {text} is ambiguous", hint=f"write {' or '.join(readings)}")


def _parse_revision(text: str, now: datetime) -> int:
    revision, since = int(text.removeprefix(REVISION)), now - timedelta(days=366)
    if revision % _ERA >= _REPLAYED:
        raise InvalidInput(
            f"--to: {text} is the resourceVersion of a replayed object; the cluster never had this revision",
            hint="pass a time, such as one from `kubectl get --show-managed-fields --output=yaml`",
        )
    if text.startswith("0"):
        refuse_time_of_day(text, since, now)
    with suppress(ValueError):
        if len(text) in (10, 13):  # a Unix time, in seconds or milliseconds
            moment = datetime.fromtimestamp(int(text[:10]), UTC)
        else:
            moment = datetime.fromisoformat(f"{text[:8]}T{text[8:] or '00'}").astimezone()
        if since <= moment <= now + timedelta(days=1):
            raise _ambiguous(text, describe_time(moment), REVISION + text)
    return revision


def _parse_time(text: str, now: datetime) -> datetime | None:
    if re.fullmatch(f"({_TERM.pattern})+ago", text):
        terms = _TERM.findall(text.removesuffix("ago"))
        return (now - timedelta(seconds=sum(int(count) * _SECONDS[unit] for count, unit in terms))).astimezone()
    match = _TIME.fullmatch(text.upper())
    if match is None or (not match["day"] and (match["year"] or match.start("hour"))):
        return None
    clock = _parse_clock(match)
    today, name = now.astimezone(clock.tzinfo).date(), None if clock.tzinfo else match["zone"]
    days = [_parse_day(match["day"] + (match["year"] or ""), today)] if match["day"] else [today - timedelta(1), today]
    # Around a change to or from summer time, the clock shows a time never or twice.
    candidates = {datetime.combine(day, clock.replace(fold=fold)).astimezone() for day in days for fold in (0, 1)}
    shown = sorted(
        moment for moment in candidates if clock.tzinfo or (moment.time() == clock and name in (None, moment.tzname()))
    )
    if not shown:
        hint = "add the offset from UTC in place of a zone's name, as in 14:02:00+01:00"
        raise InvalidInput(f"--to: {text} does not exist in this machine's time zone", hint=hint)
    past = [moment for moment in shown if moment <= now]
    if match["day"] and len(past) > 1:
        raise _ambiguous(text, *map(describe_time, past))
    return max(past, default=shown[0])


def _parse_clock(match: re.Match[str]) -> time:
    hour, offset = int(match["hour"]), match["offset"] or ("Z" if match["zone"] in ("Z", "UTC", "GMT") else "")
    if match["half"]:
        if not 1 <= hour <= 12:
            raise ValueError(hour)
        hour = hour % 12 + 12 * (match["half"] == "PM")
    clock = f"{hour:02}{match['rest']}"
    if offset.startswith("-") and (offset[1:3] > "12" or (offset[1:] > clock and not match["seconds"])):
        hint = "name one moment; before an offset from UTC, write the seconds too"
        raise InvalidInput(f"--to: {match.string} is ambiguous: it looks like a period", hint=hint)
    return time.fromisoformat(clock + offset)


def _parse_day(text: str, today: date) -> date:
    """Parse a date. Without a year, it is the last such day."""
    if text in _DAYS_AGO:
        return today - timedelta(_DAYS_AGO[text])
    for year, pattern in product(("", f" {today.year}", f" {today.year - 1}"), ("%d %b %Y", "%b %d %Y", "%Y/%m/%d")):
        with suppress(ValueError):
            day = datetime.strptime(text + year, pattern).astimezone().date()
            if day <= today or not year:
                return day
    return date.fromisoformat(text)


def describe_time(moment: datetime) -> str:
    """Format a time in this machine's zone, with the offset, so that `--to` accepts it."""
    return moment.astimezone().isoformat(timespec="seconds")


def describe_moment(moment: Moment) -> str:
    """Format a time or a revision for a message."""
    return f"revision {moment}" if isinstance(moment, int) else describe_time(moment)
