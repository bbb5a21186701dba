"""The cost of continuous backups: write latency, CPU time, and storage at the target."""

import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory

import pyrage  # type: ignore[import-untyped]

from benchmarks.contest import Spread
from benchmarks.cpu import cpu_command
from benchmarks.report import columns, digits
from benchmarks.testbed import temporary_testbed
from benchmarks.writer import RATE, Writer
from kbootstrap.agent.backup.config import ROUND_SECONDS
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd import backup
from kbootstrap.errors import CheckFailed
from kbootstrap.facts.installed.changes import Segment, parse_segment
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.reports.summary import percentile
from kbootstrap.probes.samples import Track
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all
from tests.support.e2e.object_store import ObjectStore, bucket_target

ROUNDS = 4
WINDOW_SECONDS = 2 * ROUND_SECONDS + 0.5
"""Two of the recorder's rounds, each with its encryption and upload."""
SETTLE_SECONDS = 5.0
"""Time for a restarted recorder to catch up. It is not measured."""
STEADY_SECONDS = 6 * ROUND_SECONDS
SNAPSHOT_SECONDS = 180
DAY_SECONDS = 86_400


@dataclass(frozen=True, slots=True)
class Window:
    """The measurements of one period. CPU is the mean per etcd host, in percent of one CPU; latencies are in ms."""

    began: float
    """The Unix time."""
    load: float
    """This machine's load average at the end."""
    recorder_cpu: float | None
    etcd_cpu: float
    p50: float | None = None
    p99: float | None = None
    megabytes_per_day: float | None = None
    objects_per_day: float | None = None
    copies: float | None = None
    """How often the target holds each change."""


Windows = Mapping[str, Sequence[Window]]
"""The measured periods, by scenario."""

IDLE, ON, OFF = "idle", f"{RATE:g} writes/s", f"{RATE:g} writes/s, not continuous"


def measure(rounds: int, log: Callable[[str], None]) -> Windows:
    """Create a cluster with continuous backups to an object store, and measure it."""
    with temporary_testbed("bench-cont", "198.18.66.0/24") as testbed, TemporaryDirectory() as directory:
        store = ObjectStore(Path(directory), str(testbed.spec.subnet[1]))
        settings = {
            "continuous": True,
            "recipients": [str(pyrage.x25519.Identity.generate().to_public())],
            "targets": {"offsite": bucket_target(store, "backups", testbed.directory)},
        }
        testbed.configure({"backup": settings})
        store.start()
        try:
            testbed.kbootstrap("up")
            return measure_cluster(testbed.cluster, rounds, log)
        finally:
            store.stop()


def measure_cluster(cluster: Cluster, rounds: int, log: Callable[[str], None]) -> Windows:
    """Measure an idle cluster, and then under writes with its recorders alternately stopped and running."""
    with connect_hosts(cluster, cluster.etcd_members) as members:
        waiting = f"systemctl list-jobs --no-legend {backup.SERVICE} | grep -q ."
        _run_all(members, f"timeout {SNAPSHOT_SECONDS} sh -c 'while {waiting}; do sleep 1; done'")
        time.sleep(WINDOW_SECONDS)
        found = {IDLE: [_measure_window(members, None)], ON: [], OFF: []}
        writer = Writer.create(cluster, members)
        try:
            with writer.writing():
                for number in range(1, rounds + 1):
                    for scenario, action in ((OFF, "stop"), (ON, "start")):
                        _run_all(members, f"systemctl {action} {backup.RECORDER}")
                        time.sleep(SETTLE_SECONDS)
                        found[scenario].append(_measure_window(members, writer, recording=scenario == ON))
                        log(f"continuous, round {number} of {rounds}: {scenario}: {found[scenario][-1]}")
                # A restart lets several hosts upload for a while, so storage is measured afterward.
                time.sleep(WINDOW_SECONDS)
                steady = time.time(), time.time() + STEADY_SECONDS
                time.sleep(STEADY_SECONDS + SETTLE_SECONDS)
        finally:
            _run_all(members, f"systemctl start {backup.RECORDER}")
            writer.delete(next(iter(members.values())))
    with target_sources(cluster) as (target,):
        return with_storage(found, target.segments(), steady)


def _run_all(members: Mapping[str, Connection], command: str) -> list[str]:
    results = on_all(members, lambda _name, host: host.run(command, timeout=SNAPSHOT_SECONDS + 10).require().text)
    return list(results.values())


def _measure_window(members: Mapping[str, Connection], writer: Writer | None, *, recording: bool = True) -> Window:
    units = (etcd.UNIT, backup.RECORDER) if recording else (etcd.UNIT,)

    def cpu_seconds() -> list[float]:
        """Return the CPU time of each unit, averaged over the hosts."""
        outputs = _run_all(members, " && ".join(map(cpu_command, units)))
        return [fmean(map(float, values)) for values in zip(*(output.split() for output in outputs), strict=True)]

    before, unix_time, began = cpu_seconds(), time.time(), time.monotonic()
    time.sleep(WINDOW_SECONDS)
    ended, after = time.monotonic(), cpu_seconds()
    etcd_cpu, *recorder_cpu = (100 * (new - old) / WINDOW_SECONDS for old, new in zip(before, after, strict=True))
    window = Window(unix_time, os.getloadavg()[0], next(iter(recorder_cpu), None), etcd_cpu)
    if writer is None:
        return window
    time.sleep(1)  # until the last samples are in the prober's file
    return with_latency(window, writer.recording.samples().tracks[0], began, ended)


def with_latency(window: Window, writes: Track, began: float, ended: float) -> Window:
    """Add the latency of the writes that began in a period. A failed write counts with the time until it failed."""
    requests = (*zip(writes.began, writes.seconds, strict=True), *((one.began, one.seconds) for one in writes.failures))
    milliseconds = sorted(1000 * seconds for at, seconds in requests if began <= at < ended)
    acknowledged = sum(began <= at < ended for at in writes.began) / (ended - began)
    if acknowledged < 0.95 * RATE:
        raise CheckFailed(f"only {acknowledged:.0f} writes a second were acknowledged", hint="stop other work")
    return replace(window, p50=percentile(milliseconds, 0.5), p99=percentile(milliseconds, 0.99))


def segments_within(names: Iterable[str], began: float, ended: float) -> list[Segment]:
    """Return the segments that lie within a period of Unix time. Raises CheckFailed if there is none."""
    parsed = filter(None, map(parse_segment, names))
    if segments := [one for one in parsed if began <= one.since.timestamp() and one.until.timestamp() <= ended]:
        return segments
    raise CheckFailed("there are no recorded changes for a measured period")


def with_storage(found: Windows, sizes: Mapping[str, int], steady: tuple[float, float]) -> Windows:
    """Add the daily storage, from the `sizes` of the segments at the target. `steady` is a period under writes."""

    def measured(window: Window, began: float, ended: float) -> Window:
        segments = segments_within(sizes, began, ended)
        revisions = [revision for one in segments for revision in range(one.after, one.last)]
        copies = len(revisions) / len({*revisions})
        scale = copies * DAY_SECONDS / sum((one.until - one.since).total_seconds() for one in segments)
        megabytes = sum(sizes[one.name] for one in segments) / 1e6 * scale
        return replace(window, megabytes_per_day=megabytes, objects_per_day=len(segments) * scale, copies=copies)

    idle = [measured(one, one.began - ROUND_SECONDS, one.began + WINDOW_SECONDS) for one in found[IDLE]]
    return {**found, IDLE: idle, ON: [measured(one, *steady) for one in found[ON]]}


def rows(found: Windows) -> Iterator[Sequence[str]]:
    """Yield the header and the rows of the result table: the median and the range over each scenario's periods."""
    yield "", *found
    for title, field in {
        "write latency, p50 (ms)": "p50",
        "write latency, p99 (ms)": "p99",
        "CPU of the recorder, per host (%)": "recorder_cpu",
        "CPU of etcd, per host (%)": "etcd_cpu",
        "storage per day (MB)": "megabytes_per_day",
        "objects per day": "objects_per_day",
        "copies of each change": "copies",
        "load average": "load",
    }.items():
        yield title, *(_cell([getattr(window, field) for window in windows]) for windows in found.values())


def _cell(values: list[float]) -> str:
    if None in values:
        return ""
    median, span = columns(Spread.of(values), lambda value: f"{float(digits(value)):,g}")
    return f"{median} ({span})" if len(set(values)) > 1 else median
