"""The outages that a pod sees in four drills."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import median

from benchmarks.testbed import temporary_testbed
from kbootstrap.drills.catalogue import find_drills
from kbootstrap.drills.model.drill import Drill
from kbootstrap.drills.results.result import Verdict
from kbootstrap.drills.run.pod_view import STAY_READY, TITLES
from kbootstrap.drills.run.runner import DrillOptions, run_drill
from kbootstrap.events import ignore
from kbootstrap.grouping import grouped
from kbootstrap.model.cluster import Cluster

ROUNDS = 3
RATE = 10.0
"""The limit of each probe: four requests a second from the pod, if the hosts sustain them."""
FAULTS = ("worker-power-off", "control-plane-power-off", "etcd-hang", "apiserver-hang")


@dataclass(frozen=True, slots=True)
class Round:
    """One drill. `seconds` has the measurements by name, and lacks those that could not be made."""

    fault: str
    seconds: dict[str, float | None]
    findings: tuple[str, ...]


def measure(rounds: int, log: Callable[[str], None]) -> list[Round]:
    """Create a cluster with the default timing, and run the drills."""
    with temporary_testbed("bench-pods", "198.18.219.0/24") as testbed:
        testbed.kbootstrap("up")
        return measure_cluster(testbed.cluster, rounds, log)


def measure_cluster(
    cluster: Cluster, rounds: int, log: Callable[[str], None], faults: Sequence[str] = FAULTS
) -> list[Round]:
    """Run the drills on an existing cluster."""
    results = []
    for drill in find_drills([*faults] * rounds):
        result = run_drill(cluster, _shortened(drill), DrillOptions(rate=RATE), ignore)
        if result.verdict is Verdict.CUT_SHORT:
            raise KeyboardInterrupt
        seconds = {one.limit.what: one.seconds for one in result.measured}
        results.append(Round(drill.name, seconds, (*result.problems, *result.remarks)))
        log(str(results[-1]))
    return results


def _shortened(drill: Drill) -> Drill:
    """End the fault with the pod's outage, without waiting for evictions or a restart."""
    return replace(
        drill,
        budget=lambda cluster: tuple(rule for rule in drill.budget(cluster) if rule.limit.probes),
        conditions=lambda _cluster: (),
        prepare=lambda ctx: replace(drill.prepare(ctx), expected=()),
    )


def rows(results: Sequence[Round]) -> Iterator[Sequence[str]]:
    """Yield the header, and a row for each fault with the medians and ranges."""
    yield "fault", *TITLES.values(), STAY_READY
    for fault, rounds in grouped(results, lambda one: one.fault).items():
        cells = (_cell([one.seconds.get(title) for one in rounds]) for title in TITLES.values())
        ready = sum(one.seconds.get(STAY_READY) == 0 for one in rounds)
        yield fault, *cells, f"{ready} of {len(rounds)}"


def _cell(values: Sequence[float | None]) -> str:
    known = [value for value in values if value is not None]
    if not known:
        return "not measured"
    missing = f", {len(known)} of {len(values)} rounds" if len(known) < len(values) else ""
    return f"{median(known):.1f} s ({min(known):.1f} .. {max(known):.1f}{missing})"
