"""Checks, and the shell loop that polls them on the host."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.fact import Fact, Facts


@dataclass(frozen=True, slots=True)
class ConditionFailure:
    """Why a ClusterCondition does not hold, and what to do about it."""

    message: str
    hint: str


@dataclass(frozen=True, slots=True)
class ClusterCondition:
    """A condition that spans several hosts. It must hold twice in a row, `stable_seconds` apart.

    `facts` maps host names to the facts to read. They are read from the connected hosts and passed to `evaluate`.
    """

    facts: Mapping[str, Sequence[Fact[Any]]]
    evaluate: Callable[[Mapping[str, Facts]], ConditionFailure | None]
    stable_seconds: float


@dataclass(frozen=True, slots=True)
class Check:
    """A state that must be reached within `deadline` seconds.

    `probe` is shell code that succeeds once the state is reached; its output explains a failure. An empty probe passes
    immediately. The probe is repeated on the host every `interval` seconds, so waiting needs no round trips. A probe
    that does its own waiting may take `$(remaining)` seconds. That value is at least 1, because kubectl treats a
    negative timeout as one week.
    """

    name: str
    probe: str
    deadline: float
    hint: str = ""
    interval: float = 0.2
    run_on: tuple[str, ...] = ()
    """Hosts that can run the probe instead of the host itself. The first connected one is used."""
    condition: ClusterCondition | None = None
    """A condition to wait for instead of a probe."""
    look: Callable[[], object] | None = None
    """Called now and then while the probe fails. It raises if waiting any longer is pointless."""

    def script(self, scale: float = 1.0) -> str:
        """Return shell code that exits 0 once the probe succeeds, or 1 with its last output at the deadline.

        `scale` also lengthens the interval: on a slow host, the probes would starve the daemon that they wait for.
        """
        return f"""\
deadline=$(( $(date +%s) + {max(1, round(self.deadline * scale))} ))
remaining() {{ left=$(( deadline - $(date +%s) )); [ "$left" -gt 0 ] && echo "$left" || echo 1; }}
while :; do
  if reply=$( ( {self.probe}
  ) 2>&1 ); then exit 0; fi
  if [ "$(date +%s)" -ge "$deadline" ]; then printf '%s\\n' "$reply"; exit 1; fi
  sleep {self.interval * max(1, scale):g}
done
"""
