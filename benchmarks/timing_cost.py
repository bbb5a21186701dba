"""What the fast failover timing costs an idle cluster: on five real nodes, and on 500 simulated ones."""

import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from statistics import fmean

import pyrage  # type: ignore[import-untyped]

from benchmarks import kwok
from benchmarks.continuous import DAY_SECONDS, segments_within
from benchmarks.testbed import Testbed, temporary_testbed
from kbootstrap.agent.backup.config import ROUND_SECONDS
from kbootstrap.agent.storage.names import CHANGES
from kbootstrap.components.endpoint import health
from kbootstrap.components.etcd import backup
from kbootstrap.errors import CommandFailed
from kbootstrap.facts.kubernetes.nodes import LOCAL_DNS
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.kube.client import Client

SIMULATED, PODS = 500, "10.64.0.0/14"
SETTLE_SECONDS, WINDOW_SECONDS = 10, 3 * ROUND_SECONDS + 2
REGISTRATION_SECONDS = 50
"""The time in which the controller-manager gives the simulated nodes their pod CIDRs and events, and removes taints."""
DNS_WATCHES = ("/api/v1/services", "/api/v1/namespaces", "/apis/discovery.k8s.io/v1/endpointslices")
"""What each CoreDNS pod watches."""
_MEMORY = f"ps --no-headers --format=comm,rss -C etcd,kube-apiserver,coredns,{health.NODE_DIRECTORY.name}"


@dataclass(frozen=True, slots=True)
class Cost:
    """The measurements of one idle period. Memory is the resident MiB of each process, by its name."""

    nodes: int
    timing: str
    writes_per_second: float
    megabytes_per_day: float
    memory: dict[str, list[float]]


def measure(log: Callable[[str], None]) -> list[Cost]:
    """Measure each cluster with upstream's timing, and then with the fast one: a process rarely returns memory."""
    log("timing-cost: five nodes")
    with temporary_testbed("bench-cost", "198.18.220.0/24") as testbed:
        _create(testbed)
        costs = [_measure_idle(testbed, len(testbed.hosts), "upstream")]
        _change_timing(testbed, "fast")
        costs.append(_measure_idle(testbed, len(testbed.hosts), "fast"))
    log(f"timing-cost: {SIMULATED} nodes; so far {costs}")
    # With one control-plane host, as with 500 nodes, the leases are upstream's in both timings.
    with temporary_testbed("bench-cost", "198.18.220.0/24", control_planes=1, workers=1) as testbed:
        _create(testbed)
        with connect_hosts(testbed.cluster) as connections:
            for connection in connections.values():  # no query to a simulated pod may leave the lab
                connection.run(f"ip route add unreachable {PODS}").require()
        with kwok.simulated_nodes(testbed, SIMULATED - len(testbed.hosts)) as api, ExitStack() as watches:
            time.sleep(REGISTRATION_SECONDS)
            costs.append(_measure_idle(testbed, SIMULATED, "upstream"))
            _change_timing(testbed, "fast", "--limit", testbed.first)  # a whole run would report the simulated nodes
            daemon_set = f"/apis/apps/v1/namespaces/kube-system/daemonsets/{LOCAL_DNS}"
            kwok.wait_until(lambda: api.get(daemon_set)["status"]["numberReady"] == SIMULATED, "CoreDNS's pods")
            _open_watches(api, SIMULATED - len(testbed.hosts), watches)
            costs.append(_measure_idle(testbed, SIMULATED, "fast"))
    return costs


def _create(testbed: Testbed) -> None:
    recipient = str(pyrage.x25519.Identity.generate().to_public())
    default_gc = {"etcd": {}, "kube_apiserver": {}}
    testbed.configure({"backup": {"continuous": True, "recipients": [recipient]}, "network": {"pods": PODS}})
    testbed.configure(default_gc)
    _change_timing(testbed, "upstream")


def _change_timing(testbed: Testbed, timing: str, *options: str) -> None:
    testbed.configure({"failover": {"timing": timing}})
    testbed.kbootstrap("up", *options)


def _open_watches(api: Client, pods: int, stack: ExitStack) -> None:
    """Open the watches of simulated CoreDNS pods. Each has a connection, where a real pod needs one for all."""
    for path in DNS_WATCHES:
        version = api.get(path, limit="1")["metadata"]["resourceVersion"]
        for _ in range(pods):
            connection = stack.enter_context(closing(kwok.connect(api)))
            connection.request("GET", f"{path}?watch=true&resourceVersion={version}")
            if (response := stack.enter_context(connection.getresponse())).status != 200:
                raise CommandFailed(f"the API returned {response.status}", command=f"WATCH {path}")


def _measure_idle(testbed: Testbed, nodes: int, timing: str) -> Cost:
    with connect_hosts(testbed.cluster) as connections:

        def output(command: str) -> str:
            return connections[testbed.first].run(command).require().text

        def revision() -> int:
            return json.loads(output("etcdctl endpoint status --write-out=json"))[0]["Status"]["header"]["revision"]

        time.sleep(SETTLE_SECONDS)
        first, began = revision(), time.time()
        time.sleep(WINDOW_SECONDS)
        last, ended = revision(), time.time()
        files = output(f"find {backup.DIRECTORY / CHANGES} -type f -printf '%f %s\\n'")
        processes = [line.split() for one in connections.values() for line in one.run(_MEMORY).text.splitlines()]
    sizes = {name: int(size) for name, size in map(str.split, files.splitlines())}
    segments = segments_within(sizes, began, ended)
    rate = sum(sizes[one.name] for one in segments) / sum((one.until - one.since).total_seconds() for one in segments)
    memory = {name: [int(size) / 1024 for one, size in processes if one == name] for name, _ in processes}
    return Cost(nodes, timing, (last - first) / (ended - began), rate * DAY_SECONDS / 1e6, memory)


def rows(costs: Sequence[Cost]) -> Iterator[Sequence[str]]:
    """Yield the header, and a row for each quantity."""
    yield "", *(f"{one.nodes} nodes, {one.timing}" for one in costs)
    yield "etcd writes per second", *(f"{one.writes_per_second:.1f}" for one in costs)
    yield "recorded changes per day (MB)", *(f"{one.megabytes_per_day:,.0f}" for one in costs)
    for title, name in (
        ("an etcd member", "etcd"),
        ("an apiserver", "kube-apiserver"),
        ("a CoreDNS pod", "coredns"),
        ("a worker's watcher", health.NODE_DIRECTORY.name),
    ):
        cells = (f"{fmean(one.memory[name]):.0f}" if name in one.memory else "" for one in costs)
        yield f"memory of {title} (MiB)", *cells
