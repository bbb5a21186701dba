"""What certificate renewal keeps on the hosts: which units use which certificates, and its last results."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath
from typing import Literal

from kbootstrap.agent.renewal.config import ERROR, RECORD
from kbootstrap.agent.renewal.record import paused
from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.facts.system.units import STAMPS
from kbootstrap.shell import Script, sh

CREDENTIALS = STATE_DIR / "credentials.json"
LAST_RENEWAL = STATE_DIR / "last-renewal"
"""One line: the Unix time, `ok` or `failed`, the user and machine, and the error."""

LONGEST_INTERVAL = timedelta(days=35)
"""The longest time between two runs of a working schedule. It renews this much earlier than `up` does."""

TIMER_STATE = STATE_DIR / "renewal"
"""The directory of the host's own renewal timer."""
TIMER_RECORD = TIMER_STATE / RECORD
TIMER_ERROR = TIMER_STATE / ERROR
"""The timer's last error. It exists only once its runs have failed for some time."""


def record_for_timer(record: str) -> Script:
    """Return a script that replaces the timer's record, and discards its results, which came from the former one."""
    return sh(
        t"set -e\n[ -d {STATE_DIR} ] || exit 0\numask 077\nrm -rf {TIMER_STATE}.new\nmkdir {TIMER_STATE}.new\n"
        t"printf %s {record} >{TIMER_STATE}.new/{TIMER_RECORD.name}\n"
        t"sync {TIMER_STATE}.new/{TIMER_RECORD.name}\nrm -rf {TIMER_STATE}\nmv {TIMER_STATE}.new {TIMER_STATE}"
    )


def pause_timer(reason: str) -> Script:
    """Return a script that keeps the timer from renewing anything until the next record."""
    return record_for_timer(paused(reason))


@dataclass(frozen=True, slots=True)
class TimerError(CommandFact[str]):
    """Why the host's renewal timer keeps failing; empty if it does not."""

    command = sh(t"cat {TIMER_ERROR}")

    def value(self, output: bytes) -> str:
        return output.decode(errors="replace").strip()


@dataclass(frozen=True, slots=True)
class PhaseCredentials:
    """The certificates and kubeconfigs that a phase of `up` has installed on a host, and its units that use any."""

    paths: tuple[PurePosixPath, ...]
    units: tuple[tuple[str, tuple[PurePosixPath, ...], Literal["restart", "reload"], bool], ...]
    """The `name`, `inputs`, `on_change` and `wait` of each unit's step."""


def credentials_record(phases: Mapping[str, PhaseCredentials]) -> str:
    """Return the text that records a host's credentials, by phase."""
    value = {name: {"paths": phase.paths, "units": phase.units} for name, phase in phases.items()}
    return json.dumps(value, default=str) + "\n"


def record_credentials(phases: Mapping[str, PhaseCredentials]) -> Script:
    """Return a script that records a host's credentials, by phase."""
    return sh(t"printf %s {credentials_record(phases)} >{CREDENTIALS}.new && mv {CREDENTIALS}.new {CREDENTIALS}")


@dataclass(frozen=True, slots=True)
class RecordedCredentials(CommandFact[Mapping[str, PhaseCredentials] | None]):
    """The credentials that the last successful `up` recorded, by phase; None without a readable record."""

    command = sh(t"cat {CREDENTIALS}")

    def value(self, output: bytes) -> Mapping[str, PhaseCredentials] | None:
        try:
            return {
                phase: PhaseCredentials(
                    tuple(map(PurePosixPath, entry["paths"])),
                    tuple(
                        (name, (*map(PurePosixPath, files),), how, wait) for name, files, how, wait in entry["units"]
                    ),
                )
                for phase, entry in json.loads(output).items()
            }
        except ValueError, TypeError, KeyError, AttributeError:
            return None


@dataclass(frozen=True, slots=True)
class WrittenSinceStart(CommandFact[bool]):
    """Whether one of `paths` was written after kbootstrap last started the unit."""

    unit: str
    paths: tuple[PurePosixPath, ...]

    @property
    def command(self) -> Script:
        return sh(t"find {self.paths} -maxdepth 0 -newer {STAMPS / self.unit}")

    def value(self, output: bytes) -> bool:
        return bool(output.strip())


@dataclass(frozen=True, slots=True)
class Renewal:
    """The last run of the renewal schedule, or its installation. `error` is empty unless it failed."""

    at: datetime
    who: str
    error: str = ""

    @property
    def script(self) -> Script:
        """A script that records it on a host that belongs to a cluster."""
        words = (str(int(self.at.timestamp())), "failed" if self.error else "ok", self.who, *self.error.split())
        write = sh(t"printf '%s\\n' {' '.join(words)} >{LAST_RENEWAL}.new")
        return sh(t"[ ! -d {STATE_DIR} ] || {{ {write} && mv {LAST_RENEWAL}.new {LAST_RENEWAL}; }}")


@dataclass(frozen=True, slots=True)
class LastRenewal(CommandFact[Renewal | None]):
    """The last run of the renewal schedule; None if there is no schedule."""

    command = sh(t"cat {LAST_RENEWAL}")

    def value(self, output: bytes) -> Renewal | None:
        try:
            seconds, _, who, *error = output.decode(errors="replace").split()
            return Renewal(datetime.fromtimestamp(int(seconds), UTC), who, " ".join(error))
        except ValueError, OverflowError, OSError:
            return None
