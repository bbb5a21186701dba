"""Daemons that hang now, and those that a watchdog has restarted."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

WINDOW_HOURS = 24

_CURRENT = re.compile(r"^(unresponsive|frozen) (\S+)$", re.MULTILINE)
_RESTART = re.compile(r"^(\d+)\.\d+ .* (\S+): (?:restarting, because|Failed with result 'watchdog')", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Hangs:
    """The hangs of a host's daemons, by unit."""

    current: Mapping[str, str] = field(default_factory=dict)
    """Either "frozen" or "unresponsive"."""
    restarts: Mapping[str, tuple[datetime, ...]] = field(default_factory=dict)
    """The restarts of the last WINDOW_HOURS, oldest first."""


@dataclass(frozen=True, slots=True)
class HungUnits(CommandFact[Hangs]):
    """The hangs of `units`. The unit `watchdog` lists unresponsive ones in `directory`; frozen ones need no watchdog.

    Only processes with the name of the main process count: containerd's shims are in its cgroup, too.
    """

    units: tuple[str, ...]
    watchdog: str
    directory: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"""\
stopped=$(grep -ls '^State:.T' /proc/[0-9]*/status)
for unit in {self.units}; do
  [ ! -e {self.directory}/"$unit" ] || echo "unresponsive $unit"
  for status in $stopped; do
    grep -qs "/$unit\\$" "${{status%/*}}/cgroup" || continue
    main=$(systemctl show --property=MainPID --value "$unit")
    [ "$(cat "${{status%/*}}/comm")" != "$(cat "/proc/$main/comm")" ] || echo "frozen $unit"
  done
done
journalctl --quiet --no-pager --since=-{WINDOW_HOURS}h --output=short-unix \\
  _SYSTEMD_UNIT={self.watchdog} + UNIT_RESULT=watchdog || true""")

    def value(self, output: bytes) -> Hangs:
        text = output.decode(errors="replace")
        restarts: dict[str, tuple[datetime, ...]] = {}
        for seconds, unit in _RESTART.findall(text):
            if unit in self.units:
                restarts[unit] = (*restarts.get(unit, ()), datetime.fromtimestamp(int(seconds), UTC))
        return Hangs({unit: how for how, unit in _CURRENT.findall(text)}, restarts)
