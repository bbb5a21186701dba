"""Services move to a new CIDR once, and the former CIDR is removed when the inventory drops it."""

import subprocess

import pytest

from kbootstrap.components.cluster.service_cidrs import service_cidrs
from kbootstrap.facts.kubernetes.service_cidrs import ServiceCidr, ServiceCidrs, ServiceCidrState
from tests.support.golden import contexts

BEFORE = ServiceCidr("kubernetes", "10.96.0.0/16")
MOVED = ServiceCidr("services-10-97-0-0-16", "10.97.0.0/16", managed=True, moved_from="10.96.0.0/16")
HALF = ServiceCidr("services-10-97-0-0-16", "10.97.0.0/16", managed=True)
BESIDE = {"services": "10.97.0.0/16", "former_services": ["10.96.0.0/16"]}
AFTER = {"services": "10.97.0.0/16"}


def script(network: dict[str, object], *ranges: ServiceCidr, host: str = "cp1") -> str:
    """The commands for a host of a cluster with these CIDRs; none means that its API does not respond."""
    place = contexts.ctx(contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"network": network}), host)
    place.facts._values[ServiceCidrState()] = ServiceCidrs(ranges) if ranges else None
    return "".join(step.script for step in service_cidrs(place))


@pytest.mark.parametrize(
    ("network", "ranges", "expected"),
    [
        ({}, (), ""),
        ({}, (BEFORE,), ""),
        (BESIDE, (BEFORE,), "\nformer=10.96.0.0/16\n"),
        (BESIDE, (), "range=10.97.0.0/16\nid="),
        (BESIDE, (BEFORE, HALF), "range=10.97.0.0/16\nid="),
        (BESIDE, (BEFORE, MOVED), ""),
        (AFTER, (BEFORE, MOVED), "remove the former addresses"),
        (AFTER, (BEFORE,), ""),
    ],
)
def test_only_pending_migration_steps_are_planned(
    network: dict[str, object], ranges: tuple[ServiceCidr, ...], expected: str
) -> None:
    text = script(network, *ranges)
    assert expected in text
    assert bool(expected) == bool(text)
    assert script(network, *ranges, host="cp2") == ""


def test_a_larger_cidr_with_the_same_start_moves_no_service() -> None:
    text = script({"services": "10.96.0.0/12", "former_services": ["10.96.0.0/16"]}, BEFORE)
    assert "services-10-96-0-0-12" in text
    assert "former_dns=''\n" in text


@pytest.mark.parametrize(("network", "ranges"), [(BESIDE, (BEFORE,)), (AFTER, (BEFORE, MOVED))])
def test_the_script_is_valid_shell(network: dict[str, object], ranges: tuple[ServiceCidr, ...]) -> None:
    text = script(network, *ranges)
    subprocess.run(["shellcheck", "--shell=sh", "--severity=warning", "-"], input=text.encode(), check=True)
