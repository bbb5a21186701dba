"""The record of the hosts that `node drain` has taken out of service.

Such a host may be powered off, so every control-plane, etcd and load-balancer host has a copy. One of those may be off
while the record changes, so the copy with the highest serial number counts.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass

from kbootstrap.errors import Advice
from kbootstrap.facts.fact import CommandFact, Facts
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.formats import from_value
from kbootstrap.shell import sh

RECORD_FILE = STATE_DIR / "maintenance.json"


@dataclass(frozen=True, slots=True)
class Maintenance:
    """A host in maintenance, who drained it, and when."""

    host: str
    who: str
    since: str
    resuming: bool = False
    """Whether an unfinished `node resume` may have enabled the host's daemons again."""

    @property
    def advice(self) -> str:
        """How to end the maintenance."""
        return Advice("{} returns it to service", f"node resume {self.host}")


@dataclass(frozen=True, slots=True)
class MaintenanceRecord:
    """The hosts in maintenance. `serial` increases with every change."""

    serial: int = 0
    hosts: tuple[Maintenance, ...] = ()


@dataclass(frozen=True, slots=True)
class MaintenanceFile(CommandFact[MaintenanceRecord | None]):
    """A host's copy of the record: an empty record if it has none, and None if the file is damaged."""

    command = sh(t"if [ -e {RECORD_FILE} ]; then cat {RECORD_FILE}; else echo '{{}}'; fi")

    def value(self, output: bytes) -> MaintenanceRecord | None:
        try:
            record = from_value(MaintenanceRecord, json.loads(output))
        except ValueError:
            return None
        return record if isinstance(record.serial, int) and isinstance(record.hosts, tuple) else None


MAINTENANCE = MaintenanceFile()


def newest_record(host_facts: Iterable[Facts]) -> MaintenanceRecord:
    """Return the newest intact copy among these hosts' facts, or an empty record."""
    copies = filter(None, (facts.get(MAINTENANCE, None) for facts in host_facts))
    return max(copies, key=lambda copy: copy.serial, default=MaintenanceRecord())
