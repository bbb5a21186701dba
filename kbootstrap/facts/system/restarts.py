"""Units that systemd has restarted in the last minutes, and the error that each last exited with."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

WINDOW_MINUTES = 5
LOOP_RESTARTS = 5
"""Restarts within the window that count as a crash loop. A daemon that waits for a peer at boot restarts as often, so
the loop must also be ongoing."""

_RESTART_SCHEDULED = "5eb03494b6584870a536b337290809b3"
"""SD_MESSAGE_UNIT_RESTART_SCHEDULED of systemd's sd-messages.h."""
_FATAL = (
    r"^(panic|fatal error|[Ee]rror):|^F[0-9]{4} |command failed|flag provided but not defined"
    r'|"level":"(panic|fatal)"|"msg":"failed to verify flags"|\[emerg\]|Failed (at step|to locate executable)'
    "|Failed to start ContainerManager|has been permanently removed|^this host was an etcd member"
)
"""How Go's runtime, klog, the kubelet, zap, nginx, systemd and our own etcd guard log the error that ends a process."""
_COMPLAINT = r"error|fail|cannot|can.t|unable|invalid|denied|not found|no such|n.t exist|non-existent"
_RESTART = re.compile(r"([\d.]+) .* (\S+): Scheduled restart job")


@dataclass(frozen=True, slots=True)
class Restarts:
    """The automatic restarts of a unit: `ages` in seconds, oldest first; `error` is its last fatal log line, if any."""

    ages: tuple[float, ...]
    error: str = ""
    complaint: str = ""
    """Its last log line that sounds like an error. That may be harmless, so no advice rests on it."""

    @property
    def looping(self) -> bool:
        """Whether the unit is crash-looping: it restarts often, and last did so within about two restart intervals."""
        if len(self.ages) < LOOP_RESTARTS:
            return False
        interval = min(earlier - later for earlier, later in pairwise(self.ages[-LOOP_RESTARTS:]))
        return self.ages[-1] < 2 * interval + 2


@dataclass(frozen=True, slots=True)
class RecentRestarts(CommandFact[Mapping[str, Restarts]]):
    """The `units` that systemd restarted automatically in the last WINDOW_MINUTES, according to the journal."""

    units: tuple[str, ...]

    @property
    def command(self) -> Script:
        # No --lines: before systemd 255, it counts from --since, and selects the oldest lines.
        journal = sh(t"journalctl --quiet --no-pager --boot --since=-{WINDOW_MINUTES}min")
        matches = [f"UNIT={unit}" for unit in self.units]
        return sh(t"""\
restarts=$({journal} --output=short-unix MESSAGE_ID={_RESTART_SCHEDULED} {matches})
[ -n "$restarts" ] || exit 0
date +%s.%N
printf '%s\\n' "$restarts"
for unit in {self.units}; do
  case $restarts in *" $unit: "*) ;; *) continue ;; esac
  {journal} --output=cat --unit="$unit" | grep -E {_FATAL} | tail -n 1 |
    cut -c1-400 | sed "s/^/error $unit /"
  {journal} --output=cat _SYSTEMD_UNIT="$unit" | tail -n 50 | grep -iE {_COMPLAINT} | tail -n 1 |
    cut -c1-400 | sed "s/^/complaint $unit /"
done""")

    def value(self, output: bytes) -> Mapping[str, Restarts]:
        now, *lines = output.decode(errors="replace").splitlines() or [""]
        errors, complaints = (
            dict(line.split(" ", 2)[1:] for line in lines if line.startswith(kind)) for kind in ("error ", "complaint ")
        )
        ages: dict[str, list[float]] = {}
        for match in filter(None, map(_RESTART.match, lines)):
            ages.setdefault(match[2], []).append(float(now) - float(match[1]))
        return {
            unit: Restarts(tuple(unit_ages), errors.get(unit, ""), complaints.get(unit, ""))
            for unit, unit_ages in ages.items()
        }


@dataclass(frozen=True, slots=True)
class LastError(CommandFact[str]):
    """The last complaint with the words `about` that a unit's running process has logged recently; or empty."""

    unit: str
    minutes: int = 1
    about: str = ""

    @property
    def command(self) -> Script:
        journal = sh(t"journalctl --quiet --no-pager --since=-{self.minutes}min --output=cat _SYSTEMD_UNIT={self.unit}")
        journal += sh(t" _SYSTEMD_INVOCATION_ID=$(systemctl show --value --property=InvocationID {self.unit})")
        journal += sh(t" | grep -wF -e {self.about}") if self.about else Script()
        return sh(t"{journal} | grep -iE {_COMPLAINT} | tail -n 1")

    def value(self, output: bytes) -> str:
        line = re.sub(r'^[IWE]\d{4} [^\]]*\] | (logger|reflector)="[^"]*"', "", output.decode(errors="replace").strip())
        return line if len(line) <= 300 else f"{line[:100]} … {line[-200:]}"
