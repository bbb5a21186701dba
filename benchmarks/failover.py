"""The outages that a pod sees in four drills: with the fast timing, with upstream's, and on a kubeadm cluster."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Network
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from kbootstrap.drills.catalogue import find_drills
from kbootstrap.drills.model.drill import Drill
from kbootstrap.drills.results.result import Verdict
from kbootstrap.drills.run.pod_view import STAY_READY, TITLES
from kbootstrap.drills.run.runner import DrillOptions, run_drill
from kbootstrap.events import ignore
from kbootstrap.grouping import grouped
from kbootstrap.lab.spec import standard
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.load import load_inventory
from tests.support.e2e import foreign
from tests.support.e2e.kubeadm import Kubeadm
from tests.support.e2e.testbed import Testbed

ROUNDS = 3
RATE = 10.0
"""The limit of each probe: four requests a second from the pod, if the hosts sustain them."""
FAULTS = ("worker-power-off", "control-plane-power-off", "etcd-hang", "apiserver-hang")
KUBEADM = "kubeadm"


@dataclass(frozen=True, slots=True)
class Round:
    """One drill. `seconds` has the measurements by name, and lacks those that could not be made."""

    cluster: str
    fault: str
    seconds: dict[str, float | None]
    findings: tuple[str, ...]


def measure(rounds: int, log: Callable[[str], None]) -> list[Round]:
    """Create the three clusters, one at a time, and measure each."""
    results = []
    for name in ("fast", "upstream", KUBEADM):
        log(f"failover: creating the cluster `{name}`")
        spec = standard(name="bench-pods", subnet=IPv4Network("198.18.219.0/24"), bare=int(name == KUBEADM))
        with TemporaryDirectory(prefix="kbootstrap-failover-") as directory:
            testbed = Testbed(spec, Path(directory), {"timeouts": {"scale": 1}})
            try:
                _create(testbed, name)
                results += measure_cluster(name, load_inventory(testbed.inventory), rounds, log)
            finally:
                testbed.lab.down()
    return results


def _create(testbed: Testbed, name: str) -> None:
    testbed.lab.down()
    testbed.boot()
    if name == KUBEADM:
        Kubeadm(testbed).create()
        foreign.discover(testbed)
        foreign.add_lab_settings(testbed)
    else:
        testbed.write({"failover": {"timing": name}})
        testbed.run("up").expect()


def measure_cluster(
    name: str, cluster: Cluster, rounds: int, log: Callable[[str], None], faults: Sequence[str] = FAULTS
) -> list[Round]:
    """Run the drills on an existing cluster, which has `name` in the table."""
    results = []
    for drill in find_drills([*faults] * rounds):
        result = run_drill(cluster, _shortened(drill), DrillOptions(rate=RATE), ignore)
        if result.verdict is Verdict.CUT_SHORT:
            raise KeyboardInterrupt
        seconds = {one.limit.what: one.seconds for one in result.measured}
        results.append(Round(name, drill.name, seconds, (*result.problems, *result.remarks)))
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
    """Yield the header, and a row for each fault and cluster with the medians and ranges."""
    yield "fault", "cluster", *TITLES.values(), STAY_READY
    for fault, of_fault in grouped(results, lambda one: one.fault).items():
        for cluster, rounds in grouped(of_fault, lambda one: one.cluster).items():
            cells = (_cell([one.seconds.get(title) for one in rounds]) for title in TITLES.values())
            ready = sum(one.seconds.get(STAY_READY) == 0 for one in rounds)
            yield fault, cluster, *cells, f"{ready} of {len(rounds)}"


def _cell(values: Sequence[float | None]) -> str:
    known = [value for value in values if value is not None]
    if not known:
        return "not measured"
    missing = f", {len(known)} of {len(values)} rounds" if len(known) < len(values) else ""
    return f"{median(known):.1f} s ({min(known):.1f} .. {max(known):.1f}{missing})"
