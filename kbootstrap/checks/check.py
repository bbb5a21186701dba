"""A check, and the shell that waits for it on the host itself."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.fact import Fact, Facts


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a condition does not hold, and what to do about it."""

    message: str
    hint: str


@dataclass(frozen=True, slots=True)
class ClusterCondition:
    """A condition that no single host can see. It must hold twice in a row, `stable_seconds` apart.

    `facts` are read by host name, from those hosts that are connected, and passed to `evaluate`.
    """

    facts: Mapping[str, Sequence[Fact[Any]]]
    evaluate: Callable[[Mapping[str, Facts]], Failure | None]
    stable_seconds: float


@dataclass(frozen=True, slots=True)
class Check:
    """A state that must be reached within `deadline` seconds.

    `probe` is shell that succeeds when it is; what it prints explains a failure. Without one there is nothing to wait
    for. It is repeated on the host every
    `interval` seconds, so that waiting costs no round trips; a probe that watches by itself may take as many seconds
    as `$(remaining)` says: at least one, because kubectl takes a negative timeout for a week.
    """

    name: str
    probe: str
    deadline: float
    hint: str = ""
    interval: float = 0.2
    asked: tuple[str, ...] = ()
    """Who can answer in place of the host itself: the first of these that is connected is asked."""
    condition: ClusterCondition | None = None
    """Waited for in place of a probe."""

    def script(self, scale: float = 1.0) -> str:
        """Shell that ends with 0 as soon as the probe does, or with 1 and the probe's last words."""
        return f"""\
deadline=$(( $(date +%s) + {max(1, round(self.deadline * scale))} ))
remaining() {{ left=$(( deadline - $(date +%s) )); [ "$left" -gt 0 ] && echo "$left" || echo 1; }}
while :; do
  if said=$( ( {self.probe}
  ) 2>&1 ); then exit 0; fi
  if [ "$(date +%s)" -ge "$deadline" ]; then printf '%s\\n' "$said"; exit 1; fi
  sleep {self.interval}
done
"""
