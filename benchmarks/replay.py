"""The time and memory to open the worst moment of a day of changes, and the storage of that day. Needs no hosts."""

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from itertools import count, cycle, islice
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from kbootstrap.agent.backup.config import ROUND_SECONDS, Config
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.backups.serving.replay import read_keys
from kbootstrap.errors import CheckFailed
from tests.support.backup_files import BACKUP, CLUSTER, MADE, BackupFactory
from tests.support.e2e.small_cluster import KUBERNETES, segment_lines, segment_path, small_cluster, write_segment
from tests.support.e2e.writer import RATE

ROUNDS = 3
SECRETS = 2000
HISTORY_SECONDS = 600
"""The most that an API server leaves in etcd before it compacts."""
DAY_SECONDS = 86_400
WRITES, SEGMENTS = int(RATE * ROUND_SECONDS), DAY_SECONDS // ROUND_SECONDS
PLAIN, WORST, AGAIN, NEW_KEYS = "a plain snapshot", "the worst moment", "… again", "… if each write adds a key"

_INVENTORY = f"""\
apiVersion: kbootstrap/v1
cluster: {{name: {CLUSTER}, kubernetes: {KUBERNETES}}}
hosts: {{cp1: {{address: 198.18.0.11, roles: [control-plane, worker]}}}}
"""
_MEASURED = """\
import atexit, runpy
atexit.register(lambda: print(open("/proc/self/status").read()))
runpy.run_module("kbootstrap", run_name="__main__")"""


@dataclass(frozen=True, slots=True)
class Day:
    """A day of writes, with a snapshot after every `changes`. `openings` has the seconds and MiB of each round."""

    changes: int
    snapshot_bytes: int
    segment_bytes: float
    openings: dict[str, list[tuple[float, float]]]


def measure(rounds: int, log: Callable[[str], None]) -> Day:
    """Write a day's backups to a directory, and open them with `backup kubectl`."""
    with TemporaryDirectory() as name:
        factory, secrets = _snapshot(Path(name))
        rewrites = cycle(secrets.items())
        limits = {one: Config._field_defaults[one] for one in ("replay_bytes", "replay_ratio")}
        due = max(limits["replay_bytes"], limits["replay_ratio"] * len(factory.database))
        length = due // len(segment_lines(0, 0, [*islice(rewrites, WRITES)])) + 2  # it follows the round that is over
        log(f"replay: {length * WRITES:,} changes after a snapshot of {len(factory.database) / 1e6:.0f} MB")
        day = Day(length * WRITES, len(factory.database), _write_day(factory, length, rewrites), {})
        worst = ("--to", (MADE + timedelta(seconds=length * ROUND_SECONDS - 1)).isoformat())

        def record(case: str, *selection: str) -> None:
            day.openings.setdefault(case, []).append(_open(factory, selection, cached=case == AGAIN))
            log("replay: {}: {:.1f} s, {:.0f} MiB".format(case, *day.openings[case][-1]))

        for _ in range(rounds):
            record(PLAIN, "--backup", BACKUP)
            record(WORST, *worst)
            record(AGAIN, *worst)
        _write_day(factory, length, ((b"/registry/new/%d" % number, next(rewrites)[1]) for number in count()))
        record(NEW_KEYS, *worst)
    return day


def _snapshot(directory: Path) -> tuple[BackupFactory, dict[bytes, bytes]]:
    """Return the backups of a cluster under these writes, and its Secrets as etcd stores them."""
    with small_cluster(directory) as small:
        for number in range(SECRETS):
            secret = {"metadata": {"name": f"secret-{number}"}, "stringData": {"content": "x" * 1024}}
            small.post("/api/v1/namespaces/default/secrets", secret)
        stored = read_keys(small.member.client)
        secrets = {key.encode(): value for key, value in stored if "/secrets/" in key}
        for _ in range(int(RATE * HISTORY_SECONDS / SECRETS)):
            small.put(secrets)
        return small.backup(), secrets


def _write_day(factory: BackupFactory, length: int, writes: Iterator[tuple[bytes, bytes]]) -> float:
    """Write a snapshot and `length` segments, and return their mean size. The rest of the day has no content."""
    shutil.rmtree(factory.directory / "changes", ignore_errors=True)
    factory.make()
    size = 0
    for number in range(SEGMENTS):
        after = factory.facts["revision"] + number * WRITES
        if number < length:
            size += write_segment(factory, number, after, [*islice(writes, WRITES)])
            continue
        segment_path(factory, number, after, WRITES).touch()
        if number % length == 1:
            made = MADE + timedelta(seconds=number * ROUND_SECONDS)
            facts = {**factory.facts, "made": made.isoformat(), "revision": after}
            replace(factory, database=b"", facts=facts).make(f"{CLUSTER}-{made:%Y%m%dT%H%M%SZ}-cp1")
    return size / length


def _open(factory: BackupFactory, selection: Sequence[str], *, cached: bool) -> tuple[float, float]:
    """Return the seconds of a command that reads a Secret, and the peak MiB of its own process."""
    directory, cache = factory.directory, factory.directory / "cache"
    if not cached:
        shutil.rmtree(cache, ignore_errors=True)
        (cache / "kbootstrap").mkdir(parents=True)
        (cache / "kbootstrap/artifacts").symlink_to(default_cache().root)
    source = ("-i", "-", "--from", str(directory), "--identity", str(factory.identity), *selection)
    command = (sys.executable, "-c", _MEASURED, "backup", "kubectl", *source, "--", "get", "secret/secret-0")
    began, environment = time.perf_counter(), {**os.environ, "XDG_CACHE_HOME": str(cache)}
    done = subprocess.run(command, input=_INVENTORY, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CheckFailed("the backup does not open", output=done.stderr)
    return time.perf_counter() - began, int(re.findall(r"VmHWM:\s*(\d+)", done.stdout)[0]) / 1024


def rows(day: Day) -> Iterator[Sequence[str]]:
    """Yield the header and the rows of the result table."""
    yield f"{day.changes:,} changes per snapshot of {day.snapshot_bytes / 1e6:.0f} MB", "result", "ratio", "memory"
    seconds = {case: median(one[0] for one in found) for case, found in day.openings.items()}
    for case, found in day.openings.items():
        yield (
            case,
            f"{seconds[case]:.1f} s",
            f"{seconds[case] / seconds[PLAIN]:.2f}",
            f"{max(one[1] for one in found):.0f} MiB",
        )
    changes, snapshots = SEGMENTS * day.segment_bytes, day.snapshot_bytes * SEGMENTS * WRITES / day.changes
    yield "a day's storage, with the extra snapshots", f"{(changes + snapshots) / 1e9:.1f} GB", "", ""
