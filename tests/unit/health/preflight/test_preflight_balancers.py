"""Preflight checks of load balancers: conflicting virtual IPs and router IDs, ports, software and memory."""

from collections.abc import Sequence
from dataclasses import replace
from ipaddress import IPv4Address
from typing import Any

import pytest

from kbootstrap.components.footprint import expected_units
from kbootstrap.components.host.packages import wanted_packages
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact
from kbootstrap.facts.network.neighbours import Neighbour
from kbootstrap.facts.network.ports import Listener, Listeners
from kbootstrap.facts.network.reachability import MtuProbe, PeerPorts
from kbootstrap.facts.network.vrrp import Advert, VrrpAdverts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.latency import SyncLatency
from kbootstrap.facts.system.services import Service
from kbootstrap.health.preflight.machine import machine_facts
from kbootstrap.health.preflight.network import network_facts
from kbootstrap.health.preflight.peers import check_peers, peer_facts
from kbootstrap.health.preflight.software import IS_MANAGED, RUNNING, check_software
from kbootstrap.model.cluster import Role
from kbootstrap.model.sections.load_balancer import LoadBalancer, Lvs
from kbootstrap.model.sections.settings import Settings
from tests.support.preflight_facts import cluster, findings, host, host_facts, initial_facts

SETTINGS = Settings.model_validate(
    {
        "endpoint": {"mode": "external", "vip": "198.18.0.100"},
        "load_balancer": {"instances": {"second": {"vip": "198.18.0.101"}}},
        "applications": {"notes": {"protocol": "http", "server_names": ["notes.example.com"], "node_port": 30080}},
    }
)
BALANCERS = tuple(host(f"lb{number}", 90 + number, Role.LOAD_BALANCER) for number in (1, 2))
CLUSTER = replace(cluster(SETTINGS), hosts=(*cluster(SETTINGS).hosts, *BALANCERS))


def messages_for(changed: dict[Fact[Any], object] | None = None, **identity: Any) -> list[str]:
    """Return the findings on lb1."""
    return [
        problem.message
        for problem in findings(CLUSTER, initial_facts(CLUSTER, lb1=host_facts(CLUSTER, "lb1", changed, **identity)))
    ]


def test_healthy_load_balancers_pass() -> None:
    assert findings(CLUSTER, initial_facts(CLUSTER)) == []


def test_a_small_machine_is_enough() -> None:
    assert messages_for(memory_bytes=400 * 10**6) == []
    assert messages_for(memory_bytes=100 * 10**6) == ["lb1: has 100 MB of memory; the minimum is 210 MB"]


def test_each_virtual_ip_is_checked() -> None:
    wanted = network_facts(CLUSTER, BALANCERS[0])
    assert not any(isinstance(fact, Neighbour) for fact in network_facts(CLUSTER, CLUSTER.host("cp1")))
    second = next(fact for fact in wanted if isinstance(fact, Neighbour) and str(fact.address).endswith(".101"))
    assert messages_for({second: "02:00:00:00:00:99"}) == [
        "lb1: another machine (02:00:00:00:00:99) responds for the VIP 198.18.0.101"
    ]


@pytest.mark.parametrize("number", [80, 443, 6446, 6443])
def test_ports_of_applications_must_be_free(number: int) -> None:
    listener = Listener("tcp", "0.0.0.0", number, "apache2", 7, "apache2.service")
    [message] = messages_for({Listeners(): (listener,)})
    assert f"tcp port {number}, needed for" in message


def test_an_old_nginx_is_refused() -> None:
    [message] = messages_for(os="ubuntu", os_version="22.04")
    assert "cannot reject a name that has no certificate" in message
    assert messages_for(os="ubuntu", os_version="24.04") == []


@pytest.mark.parametrize("unit", ["nginx.service", "keepalived.service"])
def test_services_that_would_take_ports_or_addresses_at_the_next_boot(unit: str) -> None:
    """Where kbootstrap has already run, its own packages may have started them."""
    lvs = LoadBalancer.model_validate({"lvs": {}})
    behind_lvs = replace(CLUSTER, settings=CLUSTER.settings.model_copy(update={"load_balancer": lvs}))
    theirs: dict[Fact[Any], object] = {RUNNING: (Service(unit, managed=False),)}
    for tier in (CLUSTER, behind_lvs):
        shown = {
            name: list(check_software(tier, tier.host(name), host_facts(tier, name, theirs).facts))
            for name in ("lb1", "w1")
        }
        assert [finding.message for finding in shown["lb1"] if finding.fatal] == [
            f"already runs {unit}, which kbootstrap did not install"
        ]
        assert not any(finding.fatal for finding in shown["w1"])
    assert messages_for(theirs | {IS_MANAGED: True}) == []


def heard(name: str, adverts: Sequence[Advert]) -> list[Problem]:
    """Return the connectivity findings with these VRRP routers."""
    member = CLUSTER.host(name)
    facts = host_facts(CLUSTER, name).facts
    quiet: dict[type[Fact[Any]], object] = {
        PeerPorts: {},
        MtuProbe: {},
        SyncLatency: (),
        VrrpAdverts: tuple(adverts),
    }
    for fact in peer_facts(CLUSTER, member):
        facts = facts.merged(type(facts)({fact: quiet[type(fact)]}))
    return list(check_peers(CLUSTER, member, facts))


def test_a_router_id_used_by_another_machine_is_reported() -> None:
    foreign, own = IPv4Address("198.18.0.66"), BALANCERS[1].address
    assert heard("lb1", [Advert(own, 100), Advert(foreign, 99)]) == []
    [found] = heard("lb1", [Advert(own, 100), Advert(foreign, 101)])
    assert found.message == (
        "another machine (198.18.0.66) uses the VRRP router id 101, which the VIP 198.18.0.101 would use"
    )
    assert found.fatal


def test_only_hosts_that_may_hold_a_virtual_ip_listen() -> None:
    listeners = [member.name for member in CLUSTER.hosts if VrrpAdverts(member.address) in peer_facts(CLUSTER, member)]
    assert listeners == ["lb1", "lb2"]


def test_what_runs_on_a_load_balancer() -> None:
    names = {unit.removesuffix(".service") for unit in expected_units(CLUSTER, BALANCERS[0])}
    assert names == {
        "kube-endpoint-nginx",
        "kube-endpoint-watch",
        "kube-endpoint-fitness",
        "kube-endpoint-keepalived",
        "kube-edge-nginx",
        "kube-watchdog",
        "kube-certificate-renewal.timer",
    }
    assert {"nginx", "keepalived", "logrotate"} <= set(wanted_packages(CLUSTER, BALANCERS[0]))
    assert not {"libnginx-mod-stream", "keepalived"} & set(wanted_packages(CLUSTER, CLUSTER.host("cp1")))


@pytest.mark.parametrize(
    ("name", "module", "http_proxy"),
    [
        ("lb1", "ip_vs", "remove load_balancer: {lvs: …}"),
        ("lb1", "ip_vs_sh", "remove load_balancer: {lvs: …}"),
        ("cp1", "ipip", "a method other than tunnel"),
    ],
)
def test_a_kernel_without_lvs_modules_is_reported_with_a_remedy(name: str, module: str, http_proxy: str) -> None:
    with_lvs = SETTINGS.model_copy(update={"load_balancer": LoadBalancer(lvs=Lvs(method="tunnel", scheduler="sh"))})
    tier = replace(CLUSTER, settings=with_lvs)
    guards = [fact for fact in machine_facts(tier, tier.host(name)) if isinstance(fact, Succeeds)]
    [guard] = [guard for guard in guards if guard.command.endswith(f" {module}")]
    [problem] = findings(tier, initial_facts(tier, **{name: host_facts(tier, name, {guard: False})}))
    assert problem.message == f"{name}: its kernel has no {module}, neither built in nor as a module"
    assert http_proxy in (problem.hint or "")
    assert not any("modprobe" in str(fact) for fact in machine_facts(CLUSTER, BALANCERS[0]))
