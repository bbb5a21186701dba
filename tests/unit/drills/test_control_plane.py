"""Target selection and budgets for the loss of a control-plane host without the VIP."""

import re
from dataclasses import replace

import pytest

from kbootstrap.drills.faults import control_plane
from kbootstrap.drills.faults.partition import REMOVE_PARTITION
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster
from tests.support.drills.stage import VIP, Stage
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.guards.stage import BOUNDARY, expect_facts

NGINX, LVS, LOCAL, EXTERNAL = (TOPOLOGIES[name] for name in ("load-balancers", "lvs-dr", "local", "external-endpoint"))


@pytest.mark.parametrize(
    ("cluster", "victim"),
    [(VIP, "cp2"), (NGINX, "cp1"), (LOCAL, "cp2"), (EXTERNAL, "cp1"), (TOPOLOGIES["external-etcd"], "cp2")],
    ids=["holder", "load balancers", "local", "external", "external etcd"],
)
def test_the_target_is_the_leader_unless_the_endpoint_needs_it(cluster: Cluster, victim: str) -> None:
    """cp1 leads everything, and is the VIP holder or the endpoint unless there are load balancers."""
    fault = control_plane.POWER_OFF.prepare(Stage(cluster).ctx)
    assert (fault.hosts, control_plane.POWER_OFF.cuts_power) == ((victim,), True)


def test_a_single_control_plane_host_is_not_targeted() -> None:
    alone = replace(LOCAL, hosts=tuple(host for host in LOCAL.hosts if host.name not in ("cp2", "cp3")))
    with pytest.raises(NotPossible, match="every control-plane host is needed"):
        control_plane.POWER_OFF.prepare(Stage(alone).ctx)
    assert control_plane.PARTITION.needs(alone) == "there is only one control-plane host, so failover is impossible"


def test_partition_rules_omit_a_vip_that_does_not_exist(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kbootstrap.facts.fact.secrets.token_hex", lambda _count: BOUNDARY)
    stage = Stage(LOCAL)
    address = '{"ifname":"eth0","addr_info":[{"local":"198.18.0.12","prefixlen":24}]}'
    seen = f"ssh_client=198.18.0.1\nssh_port=22\naddresses=[{address}]\n".encode()
    expect_facts(stage.hosts["cp2"], {Identity(): seen})
    stage.hosts["cp2"].expect(re.compile("(?s)nft --check --file - .*"))
    fault = control_plane.PARTITION.prepare(stage.ctx)
    assert (fault.hosts, fault.undo) == (("cp2",), {"cp2": REMOVE_PARTITION})
    assert "arp" in fault.inject["cp2"]
    assert "None" not in fault.inject["cp2"]


@pytest.mark.parametrize(
    ("cluster", "budget"),
    [
        (VIP, {"reads": 3, "writes": 5, control_plane.IN_FLIGHT: 4}),
        (NGINX, {"reads": 3, "writes": 5, control_plane.IN_FLIGHT: 4}),
        (LVS, {"reads": 5, "writes": 5}),
    ],
)
def test_budgets(cluster: Cluster, budget: dict[str, float]) -> None:
    for drill in (control_plane.POWER_OFF, control_plane.PARTITION):
        assert {rule.limit.what: rule.limit.seconds for rule in drill.budget(cluster)} == budget
