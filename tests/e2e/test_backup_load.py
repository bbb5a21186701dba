"""A cluster with 100 MB in etcd: a backup's impact on clients, and the restore time. Prints both by phase."""

import base64
import http.client
import json
import secrets
import ssl
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Network
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit

import pyrage  # type: ignore[import-untyped]
import pytest
import yaml

from kbootstrap.cli.arguments.options import load
from kbootstrap.events import Sink, ignore
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.lab.spec import standard
from kbootstrap.operations.backup.operations import take_backups as make_backup
from kbootstrap.probes.cluster.probing import ProbeSettings, probe_cluster
from kbootstrap.probes.kinds import API_WRITES
from kbootstrap.probes.recording import Observation
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.75.0/24")
OBJECTS = 20_000
OBJECT_BYTES = 5_000
LEAST_BYTES = 100_000_000
THREADS = 8

RATE = 10.0
"""Writes per second for each of two probes. Five probes at twice that rate keep two CPUs 75% busy; writes then wait
for a CPU, with or without a backup."""
BACKUPS = 6
"""Backups of each kind, alternating with idle periods of the same length: single writes can take 0.25 s here even when
idle."""
AFTER_SECONDS = 2.0
QUIET, WHOLE = "nothing", "backup"
"""The period before a backup, and the phase that encloses all others."""
STALL_SECONDS = 0.2
"""How much a backup may add to the slowest write, both in the median run and in the worst."""
MEMORY = Path("/dev/shm")
"""The object store's directory. It simulates a remote store; on this disk it would delay etcd's writes."""


@dataclass(frozen=True, slots=True)
class Loaded:
    """A cluster filled with data."""

    testbed: Testbed
    identity: Path


@pytest.fixture(scope="module")
def loaded(testbeds: TestbedFactory, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Loaded]:
    directory = tmp_path_factory.mktemp("load")
    key = pyrage.x25519.Identity.generate()
    identity = directory / "key.txt"
    identity.write_text(f"{key}\n")
    testbed = testbeds(standard(name=f"{PREFIX}bak", subnet=SUBNET, control_planes=3, workers=0))
    with TemporaryDirectory(prefix=PREFIX, dir=MEMORY) as memory:
        store = ObjectStore(Path(memory), str(SUBNET[1]))
        target = bucket_target(store, "backups", testbed.directory)
        testbed.write(
            {"backup": {"recipients": [str(key.to_public())], "schedule": "off", "targets": {"offsite": target}}}
        )
        store.start()
        try:
            testbed.run("up").expect(0, "is ready")
            testbed.note(f"{OBJECTS} objects written in {fill(testbed):.0f} s")
            yield Loaded(testbed, identity)
        finally:
            store.stop()


def fill(testbed: Testbed) -> float:
    """Fill etcd with ConfigMaps and return the seconds that took."""
    began = time.monotonic()
    path = testbed.directory / "admin.kubeconfig"
    testbed.run("kubeconfig", "--output", str(path)).expect()
    config = yaml.safe_load(path.read_text())
    cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    for name in ("client-certificate-data", "client-key-data"):
        (testbed.directory / name).write_bytes(base64.b64decode(user[name]))
    tls = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
    tls.load_cert_chain(testbed.directory / "client-certificate-data", testbed.directory / "client-key-data")
    server = urlsplit(cluster["server"]).netloc
    testbed.kubectl("create namespace load")

    def write(first: int) -> None:
        line = http.client.HTTPSConnection(server, timeout=30, context=tls)
        for number in range(first, OBJECTS, THREADS):
            body = {"metadata": {"name": f"object-{number}"}, "data": {"content": secrets.token_hex(OBJECT_BYTES // 2)}}
            wait_until(partial(_written, line, json.dumps(body)), seconds=120, what=f"object {number}")

    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(write, range(THREADS)))
    return time.monotonic() - began


def _written(line: http.client.HTTPSConnection, body: str) -> bool:
    """Whether the API stored the object. It sometimes closes connections, and the proxies drop it when it is slow."""
    try:
        line.request("POST", "/api/v1/namespaces/load/configmaps", body, {"Content-Type": "application/json"})
        answer = line.getresponse()
        answer.read()
    except OSError, http.client.HTTPException:
        line.close()
        return False
    return answer.status in (http.HTTPStatus.CREATED, http.HTTPStatus.CONFLICT)


def database_bytes(testbed: Testbed) -> int:
    status = json.loads(testbed.ssh(testbed.control_planes[0], "etcdctl endpoint status --write-out=json"))
    return int(status[0]["Status"]["dbSize"])


def watched(testbed: Testbed, quiet: float, work: Callable[[Sink], object]) -> Observation:
    """Observe clients for `quiet` seconds, during `work`, and briefly afterwards."""
    cluster = load(testbed.inventory)
    with (
        connect_hosts(cluster) as connections,
        probe_cluster(cluster, connections, ignore, ProbeSettings(rate=RATE)) as recording,
    ):
        time.sleep(quiet)
        work(recording.watch(ignore))
        time.sleep(AFTER_SECONDS)
    return recording.observation()


def slowest_write(seen: Observation, began: float, ended: float) -> float:
    """The seconds of the slowest write that overlaps the interval. A failed write counts with its full duration."""
    slowest = 0.0
    for track in seen.samples.tracks:
        if track.name in API_WRITES:
            good = zip(track.began, track.seconds, strict=True)
            times = [*good, *((each.began, each.seconds) for each in track.failures)]
            slowest = max([slowest, *(took for start, took in times if start < ended and start + took > began)])
    return slowest


def by_phase(seen: Observation) -> dict[str, tuple[float, float]]:
    """The duration and the slowest write of each phase, starting with the idle period before the first."""
    first = min(span.began for span in seen.spans)
    found = {QUIET: (first - seen.began, slowest_write(seen, seen.began, first))}
    for span in seen.spans:
        found[span.phase] = span.ended - span.began, slowest_write(seen, span.began, span.ended)
    return found


def table(found: dict[str, tuple[float, float]]) -> str:
    return "\n".join(
        f"  {phase:<14} {seconds:6.2f} s   slowest write {stall * 1000:5.0f} ms"
        for phase, (seconds, stall) in found.items()
    )


@pytest.mark.parametrize("place", ["leader", "follower"])
def test_a_backup_does_not_stall_writes(loaded: Loaded, place: str) -> None:
    testbed = loaded.testbed
    assert database_bytes(testbed) >= LEAST_BYTES
    cluster = load(testbed.inventory)
    began = time.monotonic()
    leader = next(iter(make_backup(cluster, (), ignore)))
    takes = time.monotonic() - began
    host = leader if place == "leader" else next(name for name in testbed.control_planes if name != leader)
    stalls: dict[str, list[float]] = {}
    for _ in range(BACKUPS):
        found = by_phase(watched(testbed, takes, lambda emit: make_backup(cluster, (host,), emit)))
        testbed.note(f"a backup of {database_bytes(testbed) / 1e6:.0f} MB by the {place}\n{table(found)}")
        for phase, (_, stall) in found.items():
            stalls.setdefault(phase, []).append(stall)
    for figure, statistic in (("usually", median), ("at worst", max)):
        summary = ", ".join(f"{phase} {statistic(each) * 1000:.0f} ms" for phase, each in stalls.items())
        testbed.note(f"by the {place}, {figure}: {summary}")
        assert statistic(stalls[WHOLE]) - statistic(stalls[QUIET]) < STALL_SECONDS, stalls


def test_a_restore_is_quick(loaded: Loaded) -> None:
    testbed = loaded.testbed
    outcome = testbed.run("restore", "latest", "--identity", str(loaded.identity), "--yes")
    testbed.note(outcome.timing)
    outcome.expect(0, "restored in")
    count = len(testbed.kubectl("--namespace=load get configmaps --output=name").splitlines())
    assert count == OBJECTS + 1  # plus the CA's ConfigMap, which every namespace has
