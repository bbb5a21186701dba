"""Compare this version with the latest release: the installation, idle health checks, and everyday commands."""

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from statistics import fmean, median
from timeit import repeat, timeit

from benchmarks.contest import Spread
from benchmarks.cpu import cpu_command, machine_cpu_seconds
from benchmarks.noop import up_without_changes
from benchmarks.report import columns, digits
from benchmarks.testbed import PROGRAM, Testbed, temporary_testbed
from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.endpoint import fitness, health, keepalived
from tests.support.e2e.releases import LATEST, current_artifacts, install_release

ROUNDS, REPEATS = 2, 5
SETTLE_SECONDS, IDLE_SECONDS = 15, 30
IDLE_UNITS = {
    "watcher and keepalived": (health.UNIT, fitness.UNIT, keepalived.UNIT),
    "apiserver": (kube_apiserver.UNIT,),
}


@dataclass(frozen=True, slots=True)
class Round:
    """The figures of both versions, by their titles."""

    current: dict[str, float]
    released: dict[str, float]


def measure(rounds: int, log: Callable[[str], None]) -> list[Round]:
    """Let the versions create a cluster in turn, since each has nothing to change only on its own."""
    programs, found = (PROGRAM, install_release(LATEST)), []
    with temporary_testbed("bench-old", "198.18.63.0/24") as testbed:
        for _ in range(rounds):
            found.append(Round(*(dict(_figures(replace(testbed, program=program))) for program in programs)))
            log(f"release: {found[-1]}")
    return found


def _figures(testbed: Testbed) -> Iterator[tuple[str, float]]:
    testbed.renew()
    testbed.configure({"artifacts": current_artifacts(), "power": {}})  # the release lacks `power.status`
    testbed.fill_cache()
    cpu = machine_cpu_seconds()
    yield "`up` on bare hosts (s)", timeit(lambda: testbed.kbootstrap("up"), number=1)
    yield "… CPU time of the machine (s)", machine_cpu_seconds() - cpu
    time.sleep(SETTLE_SECONDS)
    before, began = _cpu_seconds(testbed), time.monotonic()
    time.sleep(IDLE_SECONDS)
    for name, used in _cpu_seconds(testbed).items():
        yield f"idle {name} (% of a CPU)", 100 * (used - before[name]) / (time.monotonic() - began)
    yield "no-op `up` (s)", _seconds(lambda: up_without_changes(testbed))
    for command in ("plan", "status"):
        yield f"`{command}` (s)", _seconds(partial(testbed.kbootstrap, command))


def _seconds(action: Callable[[], object]) -> float:
    return median(repeat(action, repeat=REPEATS, number=1))


def _cpu_seconds(testbed: Testbed) -> dict[str, float]:
    """The CPU time so far of each entry of IDLE_UNITS, as a mean of the control-plane hosts."""
    hosts = [host.name for host in testbed.cluster.control_planes]
    scripts = {name: cpu_command(*units) for name, units in IDLE_UNITS.items()}
    outputs = {name: testbed.ssh.run_all(dict.fromkeys(hosts, script)) for name, script in scripts.items()}
    return {name: fmean(map(float, by_host.values())) for name, by_host in outputs.items()}


def rows(rounds: Sequence[Round]) -> Iterator[Sequence[str]]:
    """Yield the header, and a row for each figure."""
    yield "", "this version", LATEST, "ratio"
    for title in rounds[0].current:
        pairs = [(one.current[title], one.released[title]) for one in rounds]
        ratio, span = columns(Spread.of([current / released for current, released in pairs]), "{:.2f}".format)
        yield title, *(digits(median(values)) for values in zip(*pairs, strict=True)), f"{ratio} ({span})"
