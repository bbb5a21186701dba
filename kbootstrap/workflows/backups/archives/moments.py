"""The moment that `--to` names: a time or an etcd revision."""

import re
from contextlib import suppress
from datetime import datetime, time, timedelta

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
_HINT = "write 14:02, '10m ago', 2026-11-21T14:02:00+01:00, or an etcd revision; without a zone, this machine's is used"


def parse_moment(text: str, now: datetime) -> Moment:
    """Parse a revision, an RFC 3339 time, a time of day (its last occurrence) or `10m ago`. Raises InvalidInput."""
    text = " ".join(text.split())
    if re.fullmatch(r"[0-9]{1,19}", text):
        return int(text)
    moment = None
    with suppress(ValueError, KeyError, OverflowError):
        moment = _parse_time(text, now)
    if moment is None:
        raise InvalidInput(f"--to: {text!r} is neither a time nor a revision", hint=_HINT)
    if moment > now:
        raise InvalidInput(f"--to: {text} is in the future; it is now {describe_time(now)}", hint=_HINT)
    return moment


def _parse_time(text: str, now: datetime) -> datetime | None:
    if re.fullmatch(f"({_TERM.pattern})+ago", text):
        terms = _TERM.findall(text.removesuffix("ago"))
        return (now - timedelta(seconds=sum(int(count) * _SECONDS[unit] for count, unit in terms))).astimezone()
    text = re.sub(r" ?(UTC|Z)$", "Z", text.upper())
    if re.match(r"[0-9]{1,2}:", text):
        clock = time.fromisoformat(text if text[2:3] == ":" else f"0{text}")
        today = now.astimezone(clock.tzinfo).date()
        candidates = (datetime.combine(today - timedelta(days), clock).astimezone() for days in (0, 1))
        return next((candidate for candidate in candidates if candidate <= now), None)
    return datetime.fromisoformat(text).astimezone() if ":" in text else None


def describe_time(moment: datetime) -> str:
    """Format a time in this machine's zone, with the offset, so that `--to` accepts it."""
    return moment.astimezone().isoformat(timespec="seconds")


def describe_moment(moment: Moment) -> str:
    """Format a time or a revision for a message."""
    return f"revision {moment}" if isinstance(moment, int) else describe_time(moment)
