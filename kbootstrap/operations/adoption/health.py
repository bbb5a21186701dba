"""The checks of a cluster whose hosts are handed between kubeadm and kbootstrap."""

import time
from collections.abc import Collection, Mapping

from kbootstrap.errors import Advice, KbootstrapError, PreflightFailed, Problem, Unhealthy
from kbootstrap.events import Sink, reported_phase
from kbootstrap.health.rules.diagnosis import degraded
from kbootstrap.health.status.status import read_basic_status
from kbootstrap.hosts.connect import require_all
from kbootstrap.hosts.lost import lost_host_advice
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.run import Run
from kbootstrap.transport.connection import Connection
from kbootstrap.waiting import poll_until_empty

HEALTHY_SECONDS = 180
"""Timeout for the cluster to be healthy after a host's turn, before scaling."""
SETTLE_SECONDS = 10
"""A pause after a control-plane host's turn: a load balancer must notice its apiserver before the next one stops."""


def require_reachable(run: Run, names: Collection[str], *, is_adopted: bool = False) -> None:
    """Raise unless these hosts are connected. `node remove` and `node replace` work only after the adoption."""
    try:
        require_all({name: error for name, error in run.unreachable.items() if name in names})
    except KbootstrapError as error:
        by_hand = "delete its node and its etcd member, remove it from the inventory, and run {}"
        advice = lost_host_advice(run.cluster, sorted(names)) if is_adopted else Advice(by_hand, run.request.arguments)
        error.hint = f"{error.hint or 'fix access'}; if lost permanently: " + advice
        raise


def _problems(cluster: Cluster, connections: Mapping[str, Connection]) -> list[Problem]:
    return degraded(read_basic_status(cluster, connections), cluster.settings)


def require_healthy(cluster: Cluster, connections: Mapping[str, Connection], excused: Collection[str]) -> None:
    """Raise PreflightFailed unless all hosts are healthy, except those whose turn was interrupted."""
    if problems := [problem for problem in _problems(cluster, connections) if problem.where not in excused]:
        raise PreflightFailed("the cluster is not healthy", problems)


def wait_until_healthy(
    cluster: Cluster, connections: Mapping[str, Connection], host: str, emit: Sink, *, only_host: bool = False
) -> None:
    """Wait until the cluster, or only the host, is healthy after its turn. Raises Unhealthy."""

    def find_problems() -> list[Problem]:
        return [problem for problem in _problems(cluster, connections) if problem.where == host or not only_host]

    with reported_phase(emit, "health", host):
        if problems := poll_until_empty(find_problems, cluster.settings.timeouts.scaled(HEALTHY_SECONDS), 1):
            error = Unhealthy(f"the cluster is not healthy after the turn of {host}", problems)
            error.hint = Advice("{} continues; {} hands it back", "resume", f"adopt --undo --limit {host}")
            raise error
        time.sleep(SETTLE_SECONDS * cluster.host(host).is_control_plane)
