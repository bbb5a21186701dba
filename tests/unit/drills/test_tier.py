"""Drills with load balancers that hold the VIP: targets, budgets and prerequisites."""

import re
from collections.abc import Sequence
from dataclasses import replace

import pytest

from kbootstrap.drills.catalogue import DRILLS
from kbootstrap.drills.faults import endpoint, partition, power, real_server
from kbootstrap.drills.model.drill import Drill, Fault
from kbootstrap.drills.model.errors import DrillRefused
from kbootstrap.drills.reports.text import format_limit, format_measured
from kbootstrap.drills.results.result import Limit, Measurement
from kbootstrap.drills.run.steady import check_health
from kbootstrap.facts.network.ipvs import VirtualServers
from kbootstrap.facts.system.identity import Identity
from kbootstrap.guards.vips import CAN_TAKE_VIP
from kbootstrap.health.status.status import Status
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.drills import Power
from kbootstrap.model.sections.settings import Timeouts
from tests.support.drills.stage import VIP, Stage, status
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.guards.stage import BOUNDARY, expect_facts

NGINX, DR, NAT = (TOPOLOGIES[name] for name in ("load-balancers", "lvs-dr", "lvs-nat"))
UNSYNCED = NAT
"""A cluster whose load balancers do not sync connections."""

HOLDER_DRILLS = (endpoint.HAND_OVER, endpoint.KEEPALIVED, endpoint.NGINX, power.VIP_HOLDER, partition.BOTH)


@pytest.fixture
def _boundary(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kbootstrap.facts.fact.secrets.token_hex", lambda _count: BOUNDARY)


def powered(cluster: Cluster) -> Cluster:
    switched = Power(turn_off="fence --off {host}", turn_on="fence --on {address}")
    return replace(cluster, settings=cluster.settings.model_copy(update={"power": switched}))


def without(cluster: Cluster, *names: str) -> Cluster:
    return replace(cluster, hosts=tuple(host for host in cluster.hosts if host.name not in names))


def missing(cluster: Cluster) -> dict[str, str]:
    """The drills that cannot run, with the reasons."""
    return {drill.name: why for drill in DRILLS if (why := drill.needs(powered(cluster))) is not None}


def fit(cluster: Cluster) -> Stage:
    """Make all other hosts able to take over the VIP."""
    stage = Stage(cluster)
    for host in cluster.vip_hosts[1:]:
        stage.hosts[host.name].expect(CAN_TAKE_VIP)
    return stage


def limits(drill: Drill, cluster: Cluster) -> dict[str, float]:
    return {rule.limit.what: rule.limit.seconds for rule in drill.budget(cluster)}


# --- prerequisites


def test_drills_that_are_impossible_with_load_balancers() -> None:
    kept = "backups are disabled in the inventory"
    continuous = "the inventory has no continuous backups to a remote target"
    nameless = "no application in the inventory has a hostname on the load balancers"
    no_pool = "no address pool of the add-on metallb uses layer 2"
    assert missing(NGINX) == {
        "announcer-power-off": no_pool,
        "edge-stop": nameless,
        "real-server-kill": "no load balancer forwards to the API by LVS",
        "quorum-loss-restore": kept,
        "total-loss-restore": continuous,
    }
    for cluster in (DR, NAT):
        assert missing(cluster) == {
            "announcer-power-off": no_pool,
            "nginx-stop": "LVS forwards to the API: requests do not pass through an Nginx on the VIP holder",
            "nginx-hang": "LVS forwards to the API: requests do not pass through an Nginx on the VIP holder",
            "edge-stop": nameless,
            "quorum-loss-restore": kept,
            "total-loss-restore": continuous,
        }


@pytest.mark.parametrize("name", ["vip", "local", "external-endpoint", "single"])
def test_without_load_balancers_no_real_server_is_killed(name: str) -> None:
    assert missing(TOPOLOGIES[name])["real-server-kill"] == "no load balancer forwards to the API by LVS"


def test_vip_drills_are_impossible_with_an_external_endpoint() -> None:
    why = "the endpoint is not a virtual IP of the inventory's hosts"
    impossible = missing(TOPOLOGIES["external-endpoint"])
    assert {impossible[drill.name] for drill in HOLDER_DRILLS} == {why}
    assert not [name for name in impossible if name.startswith("control-plane")]


def test_the_only_load_balancer_is_left_alone() -> None:
    alone = without(NGINX, "lb2")
    impossible = missing(alone)
    assert {impossible[drill.name] for drill in HOLDER_DRILLS} == {
        "there is only one load balancer, so failover is impossible"
    }


def test_losing_a_load_balancer_needs_no_spare_etcd_member() -> None:
    """A load balancer runs no member, unlike a control-plane host that holds the VIP."""
    names = {"vip-holder-power-off", "partition"}
    assert not names & set(missing(without(NGINX, "cp3")))
    assert names <= set(missing(without(VIP, "cp3")))


def test_applications_have_the_same_outage_limit_as_the_api() -> None:
    named = TOPOLOGIES["applications"]
    assert "edge-stop" not in missing(named)
    allowed_there = {drill.name: limits(drill, named).get("applications by name") for drill in DRILLS}
    assert {name: seconds for name, seconds in allowed_there.items() if seconds is not None} == {
        "vip-handover": 0.5,
        "keepalived-stop": 1,
        "nginx-stop": 2,
        "edge-stop": 2,
        "partition": 3,
        "partition-inbound": 3,
        "partition-outbound": 3,
        "control-plane-partition": 3,
        "control-plane-power-off": 3,
        "vip-holder-power-off": 2,
    }
    assert not [drill.name for drill in DRILLS if "applications by name" in limits(drill, NGINX)]


def test_slow_hosts_may_take_longer_to_detect_local_faults() -> None:
    slow = NGINX.settings.model_copy(update={"timeouts": Timeouts(scale=4)})
    quick = NGINX.settings.model_copy(update={"timeouts": Timeouts(scale=0.5)})
    for drill, name, seconds in ((partition.INBOUND, "reads", 3), (endpoint.NGINX, "requests", 2)):
        assert limits(drill, replace(NGINX, settings=slow))[name] == 4 * seconds
        assert limits(drill, replace(NGINX, settings=quick))[name] == seconds


# --- targets


@pytest.mark.parametrize("cluster", [NGINX, DR, VIP], ids=["nginx", "lvs", "vip"])
@pytest.mark.parametrize(
    "drill", [endpoint.HAND_OVER, endpoint.KEEPALIVED, endpoint.NGINX, power.VIP_HOLDER], ids=lambda one: one.name
)
def test_the_target_is_the_vip_holder(drill: Drill, cluster: Cluster) -> None:
    stage = fit(cluster)
    fault = drill.prepare(stage.ctx)
    assert fault.hosts == (cluster.vip_hosts[0].name,)
    assert set(fault.inject) == set(fault.hosts)
    assert stage.did(fault.hosts[0]) == []


@pytest.mark.usefixtures("_boundary")
def test_a_load_balancer_is_partitioned() -> None:
    assert cut_off(fit(NGINX)).hosts == ("lb1",)


def cut_off(stage: Stage) -> Fault:
    address = '{"ifname":"eth0","addr_info":[{"local":"198.18.0.91","prefixlen":24}]}'
    expect_facts(
        stage.hosts["lb1"], {Identity(): f"ssh_client=198.18.0.1\nssh_port=2222\naddresses=[{address}]\n".encode()}
    )
    stage.hosts["lb1"].expect(re.compile("(?s)nft --check --file - .*198.18.0.100.*"))
    return partition.BOTH.prepare(stage.ctx)


@pytest.mark.parametrize("cluster", [NGINX, DR, VIP], ids=["nginx", "lvs", "vip"])
@pytest.mark.parametrize("drill", HOLDER_DRILLS, ids=lambda one: one.name)
def test_a_drill_is_refused_if_no_other_host_can_take_the_vip(drill: Drill, cluster: Cluster) -> None:
    stage = Stage(cluster)
    others = [host.name for host in cluster.vip_hosts[1:]]
    for name in others:
        stage.hosts[name].expect(CAN_TAKE_VIP, exit_code=1)
    with pytest.raises(DrillRefused, match="no other host would take the VIP") as caught:
        drill.prepare(stage.ctx)
    assert [one.message.partition(":")[0] for one in caught.value.problems] == others
    assert {name: host.commands for name, host in stage.hosts.items() if host.ran} == {
        name: [CAN_TAKE_VIP] for name in others
    }


def test_one_of_two_others_is_enough() -> None:
    stage = Stage(VIP)
    stage.hosts["cp2"].expect(CAN_TAKE_VIP, exit_code=1)
    stage.hosts["cp3"].expect(CAN_TAKE_VIP)
    assert endpoint.KEEPALIVED.prepare(stage.ctx).hosts == ("cp1",)


# --- budgets


@pytest.mark.parametrize(
    ("drill", "cluster", "budget"),
    [
        (power.VIP_HOLDER, VIP, {"reads": 3, "writes": 5}),
        (power.VIP_HOLDER, NGINX, {"reads": 2, "writes": 2}),
        (power.VIP_HOLDER, DR, {"reads": 2, "writes": 2}),
        (endpoint.KEEPALIVED, NGINX, {"requests": 1}),
        (endpoint.NGINX, NGINX, {"requests": 2}),
        (endpoint.HAND_OVER, VIP, {"requests": 0.5, endpoint.NEW_HOLDER: 5}),
        (endpoint.HAND_OVER, NGINX, {"new connections": 0.5, endpoint.NEW_HOLDER: 5}),
        (endpoint.HAND_OVER, DR, {"requests": 0.5, endpoint.NEW_HOLDER: 5, endpoint.CONNECTIONS_SURVIVE: 0}),
        (endpoint.HAND_OVER, UNSYNCED, {"new connections": 0.5, endpoint.NEW_HOLDER: 5}),
        (partition.INBOUND, VIP, {"reads": 3, "writes": 3, partition.HOLDER: 20}),
        (partition.INBOUND, NGINX, {"reads": 3, "writes": 3, partition.HOLDER: 20}),
        (partition.OUTBOUND, NGINX, {"reads": 3, "writes": 3, partition.HOLDER: 20}),
        (real_server.KILL, DR, {"new connections": 5, real_server.REMOVED: 5}),
    ],
)
def test_budgets(drill: Drill, cluster: Cluster, budget: dict[str, float]) -> None:
    assert limits(drill, cluster) == budget


def test_an_invariant_is_formatted_as_such() -> None:
    demand = Limit(endpoint.CONNECTIONS_SURVIVE, 0)
    assert format_limit(demand) == "always"
    assert [format_measured(Measurement(demand, seconds)) for seconds in (0.0, None)] == ["yes", "no"]
    assert not Measurement(demand, None).within


# --- a real server


def table(*last: int) -> bytes:
    """A director that forwards to these."""
    lines = ["-A -t 198.18.0.100:6443 -s wlc"]
    lines += [f"-a -t 198.18.0.100:6443 -r 198.18.0.{one}:6443 -g -w 100" for one in last]
    return "\n".join(lines).encode() + b"\n"


@pytest.mark.usefixtures("_boundary")
@pytest.mark.parametrize(
    ("first", "second", "out"),
    [
        (table(11, 12, 13), table(11, 12, 13), False),
        (table(12, 13), table(11, 12, 13), False),
        (table(11, 13), table(11, 13), False),
        (table(12, 13), b"", False),
        (table(12, 13), table(12, 13), True),
    ],
    ids=["nowhere", "at one", "another server", "no table", "everywhere"],
)
def test_a_real_server_is_removed_once_no_director_forwards_to_it(first: bytes, second: bytes, *, out: bool) -> None:
    stage = Stage(DR)
    stage.ctx.targets = ("cp1",)
    for name, shown in (("lb1", first), ("lb2", second)):
        expect_facts(stage.hosts[name], {VirtualServers(): shown})
    [awaited] = real_server.KILL.conditions(DR)
    output = awaited.check(stage.ctx)
    assert output == ("lb1, lb2: cp1 is removed from the LVS table" if out else None)


def test_the_proxy_of_a_real_server_is_killed_and_stays_stopped() -> None:
    fault = real_server.KILL.prepare(Stage(DR).ctx)
    strike = "systemctl kill --signal=KILL kube-endpoint-nginx.service\n"
    strike += "systemctl stop --no-block kube-endpoint-nginx.service"
    assert fault.inject == {"cp1": strike}
    assert fault.undo == {"cp1": "systemctl start --no-block kube-endpoint-nginx.service"}


# --- where the VIP is in the steady state


@pytest.mark.parametrize(
    ("preferred", "holders", "problem"),
    [
        (None, ("lb2",), []),
        ("lb1", ("lb1",), []),
        ("lb1", ("lb2",), ["the VIP is on lb2, and lb1 is about to take it back"]),
    ],
)
def test_a_vip_that_is_about_to_move_is_not_steady(
    preferred: str | None, holders: Sequence[str], problem: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    section = NGINX.settings.load_balancer.model_copy(update={"preferred": preferred})
    cluster = replace(NGINX, settings=NGINX.settings.model_copy(update={"load_balancer": section}))
    seen = status(cluster)
    seen.endpoint.vip_holders, seen.endpoint.unused_apiservers = tuple(holders), ()

    def read(*_: object, **__: object) -> Status:
        return seen

    monkeypatch.setattr("kbootstrap.drills.run.steady.read_basic_status", read)
    monkeypatch.setattr("kbootstrap.drills.run.steady.degraded", lambda *_: [])
    monkeypatch.setattr("kbootstrap.drills.run.steady._run_cluster_checks", lambda *_: ())
    assert list(check_health(cluster, {}).problems) == problem
