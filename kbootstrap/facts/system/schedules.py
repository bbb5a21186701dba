"""When a host's systemd would start a timer."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import pairwise

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

_RUNS = 370
"""A year of a daily schedule."""
_SHIFT = timedelta(hours=2)
"""The largest change of the clocks for daylight saving time. It moves runs, without dropping one."""
_IN_UTC = re.compile(r"^ *(?:Next elapse|Iter[a-z.]* #\d+|\(in UTC\)): \w+ ([\d-]+ [\d:]+) UTC$", re.MULTILINE)
_ZONE = re.compile(r"(?<=\S) +[a-z][\w+/-]*$", re.IGNORECASE)
_SEPARATOR = "local"


def parse_runs(text: str) -> list[datetime]:
    """Return the times in the output of `systemd-analyze calendar`."""
    return [datetime.fromisoformat(time).replace(tzinfo=UTC) for time in _IN_UTC.findall(text)]


def longest_pause(runs: list[datetime]) -> timedelta | None:
    """Return the longest time between two runs; None unless there are two."""
    return max((later - sooner for sooner, later in pairwise(runs)), default=None)


@dataclass(frozen=True, slots=True)
class SkippedRun(CommandFact[datetime | None]):
    """The next run of a calendar event after which one is missing; None if there is none.

    systemd skips a time that does not exist, on the day when daylight saving time begins.
    """

    event: str

    @property
    def command(self) -> Script:
        analyze = sh(t"LC_ALL=C systemd-analyze calendar --iterations={_RUNS} --")
        in_utc = f"{_ZONE.sub('', self.event)} UTC"
        return sh(t"{analyze} {in_utc}\necho {_SEPARATOR}\n{analyze} {self.event}")

    def value(self, output: bytes) -> datetime | None:
        regular, _, local = output.decode(errors="replace").partition(f"\n{_SEPARATOR}\n")
        if (usual := longest_pause(parse_runs(regular))) is None:
            return None
        return next((sooner for sooner, later in pairwise(parse_runs(local)) if later - sooner > usual + _SHIFT), None)
