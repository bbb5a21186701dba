"""Leader election: exactly one instance of each daemon is the leader."""

from datetime import UTC, datetime

import pytest

from kbootstrap.facts.kubernetes.leases import lease_age
from kbootstrap.facts.kubernetes.nodes import LEADER_LEASES
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.verify.support import waiting
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.kube import Kube
from kbootstrap.verify.support.queries import RESPONSE_SECONDS
from kbootstrap.waiting import poll_until_empty

PORTS = {"kube-controller-manager": 10257, "kube-scheduler": 10259}
PAUSE = 2.0


@pytest.mark.parametrize("daemon", PORTS)
def test_leader(api: Kube, hosts: HostGroup, cluster: Cluster, daemon: str) -> None:
    """One control-plane host is the leader and renews its lease."""
    # The lease holds the leader's hostname at startup, which may differ from the inventory and may not be unique.
    query = sh(
        t"{layout_of(cluster).kubectl} --request-timeout={cluster.settings.timeouts.scaled(RESPONSE_SECONDS)}s"
        t" --server=https://127.0.0.1:{PORTS[daemon]} --insecure-skip-tls-verify get --raw /metrics"
        t" | grep --count '^leader_election_master_status{{.*}} 1$' || :"
    )
    names = [host.name for host in cluster.control_planes]
    leading: list[str] = []

    def all_reachable() -> bool:
        return all(name in hosts.remotes for name in names)

    def candidates() -> list[str]:
        leading[:] = [name for name, output in hosts.run(query, names).items() if output == "1"]
        return names if all_reachable() and not leading else []

    poll_until_empty(candidates, waiting.ELECTION_SECONDS * hosts.scale, PAUSE)
    if all_reachable():
        assert len(leading) == 1, f"leaders: {', '.join(leading) or 'none'}"
    age = lease_age(api.get(f"{LEADER_LEASES}/{daemon}"), datetime.now(UTC))
    where = ", ".join(leading) or "the control-plane hosts"
    assert not age.is_stale, f"the leader has not renewed its lease; on {where}: journalctl -u {daemon}"
