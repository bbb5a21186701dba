"""Check for clock skew between the hosts."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.issue import CLOCK_SKEW

_SYNC_HINT = "on the host: run a time service (the package chrony), then `chronyc makestep`; see `timedatectl`"

WARNING_OFFSET_SECONDS = 30.0
"""The offset in seconds between this machine and the hosts above which it is reported."""


@dataclass(frozen=True, slots=True)
class Clock:
    """A host's clock offset from this machine in seconds (positive if ahead), and the maximum measurement error."""

    offset: float
    error: float = 0.0


def check_clocks(cluster: Cluster, hosts: Mapping[str, Clock]) -> Iterator[Problem]:
    """Report hosts whose clock differs from the majority's, allowing for measurement error."""
    if not hosts:
        return
    allowed = cluster.settings.host.max_clock_skew_seconds
    majority = consensus(list(hosts.values()), allowed)
    for host, clock in hosts.items():
        if abs(clock.offset - majority.offset) - clock.error - majority.error > allowed:
            yield Problem.of(
                host,
                "clock-skew",
                f"its clock is {_describe(clock.offset - majority.offset)} the other hosts'; {allowed:g} s are allowed",
                _SYNC_HINT,
            )
    yield from _local_skew(next(iter(hosts)), majority)


def consensus(clocks: list[Clock], allowed: float) -> Clock:
    """Return the median of the largest group of clocks that agree. On a tie, use the group closest to this machine."""
    ordered = sorted(clocks, key=lambda clock: clock.offset)

    def group(first: Clock) -> range:
        """Return the indexes of the clocks that agree with `first` and are not behind it."""
        begin = bisect_left(ordered, first.offset, key=lambda clock: clock.offset)
        return range(begin, bisect_right(ordered, allowed, begin, key=lambda clock: clock.offset - first.offset))

    best = max(map(group, ordered), key=lambda group: (len(group), -abs(ordered[group[len(group) // 2]].offset)))
    return ordered[best[len(best) // 2]]


def _local_skew(host: str, majority: Clock) -> Iterator[Problem]:
    """Compare the hosts with this machine, whose clock dates certificates: a host far behind would reject them."""
    too_early = -majority.offset - majority.error > CLOCK_SKEW.total_seconds()
    if abs(majority.offset) - majority.error > WARNING_OFFSET_SECONDS:
        yield Problem.of(
            host,
            "clock-local-skew",
            f"the hosts' clocks are {_describe(majority.offset)} this machine's"
            + (": certificates issued here would not be valid there yet" if too_early else ""),
            "set the clock of the machine that runs kbootstrap, or the hosts'",
            warning=not too_early,
        )


def _describe(seconds: float) -> str:
    amount = abs(seconds)
    text = (
        f"{amount:.1f} s" if amount < 120 else f"{amount / 60:.0f} min" if amount < 7200 else f"{amount / 3600:.1f} h"
    )
    return f"{text} {'ahead of' if seconds > 0 else 'behind'}"
