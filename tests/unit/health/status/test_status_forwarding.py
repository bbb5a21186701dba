"""How `status` handles directors: their IPVS tables, and the endpoint that they cannot query."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from kbootstrap.components.endpoint.lvs import virtual_server
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.health import Health, HealthResult
from kbootstrap.facts.network.ipvs import VirtualServers
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.status.balancing import Forwarding, UnusedApiServer, unused_by_directors
from kbootstrap.health.status.status import Status, build_status, status_facts
from kbootstrap.hosts.gather import ReadFailure
from kbootstrap.model.cluster import Cluster, Host
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.status.basic import NOW, good

CLUSTER = TOPOLOGIES["lvs-dr"]
assert CLUSTER.lvs is not None
FULL = virtual_server(CLUSTER, CLUSTER.lvs)


def test_directors_are_queried() -> None:
    queried = [host.name for host in CLUSTER.hosts if VirtualServers() in status_facts(CLUSTER, host)]
    assert queried == ["lb1", "lb2"]
    tier = TOPOLOGIES["load-balancers"]
    assert not any(VirtualServers() in status_facts(tier, host) for host in tier.hosts)


def test_complete_tables_report_no_unused_server() -> None:
    assert unused_by_directors(CLUSTER, [Forwarding(name, FULL.address, FULL) for name in ("lb1", "lb2")]) == []


def test_missing_or_zero_weight_servers_are_reported_as_unused() -> None:
    first, second, third = FULL.servers
    tables = [
        Forwarding("lb1", FULL.address, replace(FULL, servers=(first, replace(second, weight=0)))),
        Forwarding("lb2", FULL.address, replace(FULL, servers=(first, second, third))),
    ]
    reason = "LVS gives its proxy no connections"
    assert unused_by_directors(CLUSTER, tables) == [
        UnusedApiServer("cp2", "out", reason, ("lb1",)),
        UnusedApiServer("cp3", "out", reason, ("lb1",)),
    ]


def test_director_that_forwards_nothing_is_a_separate_problem() -> None:
    assert unused_by_directors(CLUSTER, [Forwarding("lb1", FULL.address, None)]) == []


NO_RESPONSE = HealthResult(0, 2.0, "Connection timed out")


def status_with_responses(
    cluster: Cluster, answers: Mapping[str, HealthResult], unreachable: tuple[str, ...] = ()
) -> Status:
    """A healthy cluster, except for the responses that some hosts get from the API endpoint."""
    endpoint = f"{cluster.settings.endpoint.vip}:6443"

    def value(host: Host, fact: Fact[Any]) -> object:
        if isinstance(fact, VirtualServers):
            return (FULL,)
        if isinstance(fact, Health) and endpoint in fact.url:
            return answers.get(host.name, HealthResult(200, 0.004))
        return good(host, fact)

    seen = {
        host.name: Facts({fact: value(host, fact) for fact in status_facts(cluster, host)})
        for host in cluster.hosts
        if host.name not in unreachable
    }
    return build_status(cluster, seen, dict.fromkeys(unreachable, ReadFailure("no route to host", "look")), NOW)


def messages(status: Status, cluster: Cluster) -> list[tuple[str, str]]:
    return [(one.where, one.message) for one in diagnose(status, cluster.settings) if "endpoint" in one.message]


@pytest.mark.parametrize("topology", ["lvs-dr", "lvs-tunnel", "lvs-nat"])
def test_directors_do_not_query_their_own_address(topology: str) -> None:
    """The holder of the virtual IP would never get a response."""
    cluster = TOPOLOGIES[topology]
    status = status_with_responses(cluster, dict.fromkeys(("lb1", "lb2"), NO_RESPONSE))
    assert status.endpoint.responded == ("cp1", "cp2", "cp3", "w1", "w2")
    assert status.endpoint.failed == {}
    assert messages(status, cluster) == []


def test_load_balancers_with_nginx_query_the_endpoint() -> None:
    cluster = TOPOLOGIES["load-balancers"]
    status = status_with_responses(cluster, {"lb2": NO_RESPONSE})
    assert messages(status, cluster) == [("lb2", "cannot reach the API endpoint: Connection timed out")]


def test_endpoint_state_is_unknown_if_only_directors_can_be_read() -> None:
    status = status_with_responses(CLUSTER, {}, unreachable=("cp1", "cp2", "cp3", "w1", "w2"))
    assert messages(status, CLUSTER) == []
