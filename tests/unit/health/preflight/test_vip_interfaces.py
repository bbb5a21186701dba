"""The interface that holds a VIP: keepalived's configuration, and what preflight and validation accept."""

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.components.endpoint import keepalived
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.identity import Identity, Interface
from kbootstrap.health.preflight.network import check_network
from kbootstrap.health.preflight.software import IS_MANAGED
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.settings import Endpoint, Keepalived, Settings
from kbootstrap.model.validation.network_checks import check_vips
from kbootstrap.steps.file import File
from tests.support.golden.contexts import ctx
from tests.support.local_host import read_here
from tests.support.preflight_facts import VIP, cluster, facts

SECOND_VIP = IPv4Address("198.19.0.100")


def link(name: str, *addresses: str) -> Interface:
    return Interface(name, 1500, tuple(map(IPv4Interface, addresses)))


ETH0, ETH1 = link("eth0", "198.18.0.11/24"), link("eth1", "198.19.0.11/24")


def with_vip(vip: IPv4Address, interface: str | None = None) -> Cluster:
    return cluster(Settings(endpoint=Endpoint(vip=vip), keepalived=Keepalived(interface=interface)))


def found(of: Cluster, *interfaces: Interface, managed: bool = False) -> list[Problem]:
    host = of.host("cp1")
    return list(check_network(of, host, facts(of, host, {IS_MANAGED: managed}, interfaces=interfaces)))


def config(of: Cluster, *interfaces: Interface) -> str:
    bare = ctx(of, "cp1")
    steps = keepalived.keepalived(
        replace(bare, facts=Facts({Identity(): replace(bare.facts[Identity()], interfaces=interfaces)}))
    )
    return next(step.content.decode() for step in steps if isinstance(step, File) and step.path == keepalived.CONFIG)


@pytest.mark.parametrize("named", [None, "eth1"])
def test_a_vip_on_a_second_interface(named: str | None, tmp_path: Path) -> None:
    of, interfaces = with_vip(SECOND_VIP, named), (link("lo", f"{SECOND_VIP}/32"), ETH0, ETH1)
    assert found(of, *interfaces) == []
    text = config(of, *interfaces)
    assert "$INTERFACE=eth0\n" in text
    assert ("$DEVICE1=eth1\n" in text) == (named is None)
    assert f"    {SECOND_VIP}/32 dev {named or '${DEVICE1}'}\n" in text
    (tmp_path / "conf").write_text(text)
    fact = replace(keepalived.ENDPOINT_VIP, config=PurePosixPath(tmp_path / "conf"))
    assert read_here(fact)[fact] == SECOND_VIP


@pytest.mark.parametrize("named", [None, "eth0"])
def test_other_interfaces_do_not_change_the_configuration(named: str | None) -> None:
    assert config(with_vip(VIP, named), link("eth1", "198.18.0.111/24"), ETH0) == config(with_vip(VIP), ETH0)


def test_validation_leaves_the_subnet_of_a_named_interface_to_preflight() -> None:
    assert list(check_vips(with_vip(SECOND_VIP, "eth1"))) == []
    [issue] = check_vips(with_vip(SECOND_VIP))
    assert "second interface" in str(issue.hint)


@pytest.mark.parametrize(
    ("of", "interfaces", "message", "hint"),
    [
        (with_vip(SECOND_VIP, "eht1"), (ETH0, ETH1), "has no interface eht1", "remove `keepalived.interface`"),
        (with_vip(SECOND_VIP, "eth1"), (ETH0, link("eth1")), "eth1 (no address)", "give eth1 an address"),
        (with_vip(VIP, "eth1"), (ETH0, ETH1), "eth1 (198.19.0.0/24)", "eth0 will hold the VIP"),
        (with_vip(VIP), (link("eth0", "198.18.0.11/32"),), "eth0 (198.18.0.11/32)", "{endpoint: {mode: local}}"),
    ],
)
def test_an_unsuitable_interface(of: Cluster, interfaces: tuple[Interface, ...], message: str, hint: str) -> None:
    [finding] = found(of, *interfaces)
    assert (message in finding.message, hint in finding.hint, finding.fatal) == (True, True, True)


def test_an_existing_cluster_keeps_an_interface_that_earlier_releases_accepted() -> None:
    assert [finding.fatal for finding in found(with_vip(VIP, "eth1"), ETH0, ETH1, managed=True)] == [False]
