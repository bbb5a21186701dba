"""The steady state: the cluster health required before and after a drill. `status` and playbooks share its criteria."""

import time
from collections.abc import Mapping
from dataclasses import dataclass

from kbootstrap.checks.catalogue import CHECKS, CheckContext
from kbootstrap.drills.model.measure import failed_since
from kbootstrap.engine.checks import find_problem
from kbootstrap.errors import KbootstrapError
from kbootstrap.health.rules.diagnosis import degraded
from kbootstrap.health.status.status import Status, read_basic_status
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import CILIUM
from kbootstrap.probes.recording import Recording
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import MAX_PARALLEL, on_all
from kbootstrap.waiting import poll_until_empty

CHECKED = ("etcd-in-sync", "nodes-ready", "dns-ready")
"""The cluster-wide checks. The rest of the steady state is what `status` reads from each host."""

POLL_SECONDS = 0.5

PARALLEL_WHILE_PROBING = 1
"""The number of hosts queried in parallel while probes run. A query takes about 0.2 s of CPU per host, so querying all
at once would itself cause an outage if the hosts share CPUs."""


@dataclass(frozen=True, slots=True)
class ClusterHealth:
    """The result of one health check of a cluster. `problems` is empty if the cluster is in its steady state."""

    status: Status
    problems: tuple[str, ...]
    began: float = 0.0
    """The CLOCK_MONOTONIC time at which the check began."""


def status_problems(cluster: Cluster, connections: Mapping[str, Connection]) -> tuple[str, ...]:
    """Return the problems that `status` currently reports."""
    return tuple(_problems(cluster, read_basic_status(cluster, connections, asks_again=False)))


def _problems(cluster: Cluster, status: Status) -> list[str]:
    return [problem.text for problem in degraded(status, cluster.settings)]


def check_health(cluster: Cluster, connections: Mapping[str, Connection], at_once: int = MAX_PARALLEL) -> ClusterHealth:
    """Check the cluster's health once, querying `at_once` hosts in parallel, and return its status and problems."""
    began = time.monotonic()
    status = read_basic_status(cluster, connections, at_once=at_once, asks_again=False)
    problems = _problems(cluster, status) + _misplaced_vip(cluster, status)
    problems += [
        f"the apiserver {unused.server} is {unused.state} for the proxies of {', '.join(unused.hosts)}: {unused.reason}"
        for unused in status.endpoint.unused_apiservers
    ]
    return ClusterHealth(status, tuple(problems) or _run_cluster_checks(cluster, connections, at_once), began)


def _misplaced_vip(cluster: Cluster, status: Status) -> list[str]:
    """Report a VIP that is not on the preferred load balancer: it would move during the next drill.

    `kbootstrap status` already checks that exactly one host holds the VIP.
    """
    preferred = cluster.settings.load_balancer.preferred
    if preferred is None or not status.endpoint.vip_holders or preferred in status.endpoint.vip_holders:
        return []
    return [f"the VIP is on {', '.join(status.endpoint.vip_holders)}, and {preferred} is about to take it back"]


def _run_cluster_checks(cluster: Cluster, connections: Mapping[str, Connection], at_once: int) -> tuple[str, ...]:
    """Run each cluster-wide check once, and with Cilium the check of each node's agent. Return the failures."""
    first = next(host for host in cluster.control_planes if host.name in connections)
    checks = {name: (name, first) for name in CHECKED}
    if cluster.settings.network.cni == CILIUM:
        nodes = (node for node in cluster.nodes if node.name in connections)
        checks |= {f"Cilium's agent on {node.name}": ("kubelet-healthy", node) for node in nodes}

    def run_check(name: str, subject: tuple[str, Host]) -> str:
        kind, host = subject
        check = CHECKS[kind](CheckContext(cluster, host, cluster.hosts))
        runner = next((other for other in check.run_on if other in connections), host.name)
        problem = find_problem(check, connections[runner], 0)
        return f"{name}: {problem[-300:]}" if problem else ""

    return tuple(result for result in on_all(checks, run_check, at_once).values() if result)


def wait_until_steady(
    cluster: Cluster, connections: Mapping[str, Connection], seconds: float, at_once: int = MAX_PARALLEL
) -> ClusterHealth:
    """Check the health until there are no problems or `seconds` pass. Return the last result, or raise its error."""
    deadline = time.monotonic() + seconds  # unlike with `poll`, the last check begins after it: one may take as long
    while True:
        late = time.monotonic() > deadline
        try:
            health = check_health(cluster, connections, at_once)
            if not health.problems or late:
                return health
        except KbootstrapError:
            if late:
                raise
        time.sleep(POLL_SECONDS)


def wait_until_no_failures(recording: Recording, since: float, seconds: float, timeout: float) -> list[str]:
    """Wait for a period of `seconds` after `since` without a failed request. At the timeout, return its failures."""
    time.sleep(max(0.0, since + seconds - time.monotonic()))

    def failures() -> list[str]:
        start = time.monotonic() - seconds
        return failed_since(recording.samples().tracks, start)

    return poll_until_empty(failures, timeout, seconds / 2)
