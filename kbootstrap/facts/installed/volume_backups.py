"""The result of a host's last backup of its volumes (see components/cluster/volume_backup.py)."""

import json
from dataclasses import dataclass
from datetime import datetime

from kbootstrap.agent.volumes.config import FORMER_RELEASE
from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.shell import sh

STATE = STATE_DIR / "volume-backups"
LAST_RESULT = STATE / "last.json"
LIVE_COPY_ADVICE = "remove the cause, or let a hook write a dump: `kbootstrap manual backups live-copies`"


@dataclass(frozen=True, slots=True)
class VolumeResult:
    """The outcome for one PersistentVolume. `last_good` is when it last reached a target; empty if it never has."""

    name: str
    namespace: str
    claim: str
    error: str
    last_good: str
    since: str = ""
    """The time of its oldest backup in an intact repository; empty if none is known."""
    warning: str = ""
    live: str = ""
    """Why its last good backup is a live copy; empty if that is of one instant."""

    @property
    def saved_at(self) -> datetime | None:
        """`last_good` as a time; None if it is empty, or a power cut has damaged its file."""
        try:
            return datetime.fromisoformat(self.last_good)
        except ValueError:
            return None


@dataclass(frozen=True, slots=True)
class VolumeRun:
    """A host's backup of its volumes. `error` is a failure of the run as a whole."""

    at: datetime
    error: str
    volumes: tuple[VolumeResult, ...]

    @property
    def failures(self) -> list[str]:
        """A message for each failure, of the run or of a volume."""
        failed = [f"{volume.namespace}/{volume.claim}: {volume.error}" for volume in self.volumes if volume.error]
        return [self.error, *failed] if self.error else failed


@dataclass(frozen=True, slots=True)
class LastVolumeRun(CommandFact[VolumeRun | None]):
    """A host's last backup of its volumes; None if there is no readable record of one."""

    command = sh(t"cat {LAST_RESULT}")

    def value(self, output: bytes) -> VolumeRun | None:
        try:
            record = json.loads(output)
            volumes = tuple(
                VolumeResult(**{"live": volume["last_good"] and FORMER_RELEASE, **volume})
                for volume in record["volumes"]
            )
            return VolumeRun(datetime.fromisoformat(record["at"]), record["error"], volumes)
        except LookupError, TypeError, ValueError:
            return None
