"""What a host's firewall must accept."""

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network

import pytest

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference.openings import INPUT, PODS, host_openings, parse_openings
from kbootstrap.model.sections.settings import Settings
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.settings.firewalls import managed

OUTSIDER, POD, CLIENT = "198.18.0.14", "10.244.3.7", "198.18.5.9"
ADDRESSES = {"outsider": OUTSIDER, "pod": POD, "client": CLIENT}


def admitted(of: Cluster, name: str, protocol: str, ports: str = "", chain: str = INPUT) -> str:
    """Return the names of those that may send such packets to the host."""
    wanted = (chain, protocol, ports)
    sources = [one.source for one in host_openings(of, of.host(name)) if (one.chain, one.protocol, one.ports) == wanted]
    addresses = {one.name: str(one.address) for one in of.hosts} | ADDRESSES
    return " ".join(who for who, address in addresses.items() if any(IPv4Address(address) in cidr for cidr in sources))


@pytest.mark.parametrize(
    ("name", "protocol", "ports", "sources"),
    [
        ("cp1", "tcp", "2379", "cp1 cp2 cp3"),
        ("cp1", "tcp", "2381", ""),
        ("cp1", "tcp", "5000", ""),
        ("cp1", "tcp", "6443", "cp1 cp2 cp3 w1 pod client"),
        ("cp1", "112", "", "cp1 cp2 cp3"),
        ("w1", "112", "", ""),
        ("w1", "tcp", "2379", ""),
        ("w1", "tcp", "10250", "cp1 cp2 cp3 w1 pod"),
        ("w1", "tcp", "10256", "cp1 cp2 cp3 client"),
        ("w1", "udp", "8472", "cp1 cp2 cp3 w1"),
        ("w1", "udp", "30000-32767", "cp1 cp2 cp3 w1 pod client"),
    ],
)
def test_a_port_is_open_only_to_its_clients(name: str, protocol: str, ports: str, sources: str) -> None:
    assert admitted(managed(), name, protocol, ports) == sources


def test_ipv6_is_opened_only_in_a_cluster_that_uses_it() -> None:
    dual = TOPOLOGIES["dual-stack"]
    clients = {"firewall_clients": ["198.18.5.9", "2001:2:5::/64", "2001:2:6::9"]}
    section = Settings.model_validate({"host": clients}).host
    dual = replace(dual, settings=dual.settings.model_copy(update={"host": section}))
    openings = host_openings(dual, dual.host("cp1")) | host_openings(dual, dual.host("lb1"))
    lines = [str(opening) for opening in sorted(openings)]
    assert parse_openings("\n".join(lines)) == openings
    assert {
        f"{INPUT}: from 2001:2::21/128 protocol udp port 8472",
        f"{INPUT}: from 198.18.5.9/32 protocol tcp port 6443",
        f"{INPUT}: from 2001:2:5::/64 protocol tcp port 6443",
        f"{INPUT}: from 2001:2:6::9/128 protocol tcp port 6443",
        f"{INPUT}: from ::/0 protocol tcp port 80",
        f"{PODS}: from fd00:10:244::/48",
    } <= {*lines}
    single = replace(dual, settings=Settings(host=section))
    assert {opening.source.version for opening in host_openings(single, single.host("cp1"))} == {4}


def test_load_balancers_open_applications_to_anyone_and_tunnel_to_the_control_plane() -> None:
    applications = {"db": {"protocol": "tcp", "port": 5432, "node_port": 30001}}
    of = managed(balancers=True, applications=applications, load_balancer={"lvs": {"method": "tunnel"}})
    assert "outsider" in admitted(of, "lb1", "tcp", "5432")
    assert admitted(of, "lb1", "tcp", "6443") == "cp1 cp2 cp3 w1 lb1 client"
    assert admitted(of, "cp1", "4") == admitted(of, "cp1", "tcp", "6445") == "lb1"


def test_nodes_route_to_pods_only_without_vxlan() -> None:
    assert admitted(managed(), "w1", "", chain=PODS) == "pod"
    assert admitted(managed(flannel={"backend": "host-gw"}), "w1", "", chain=PODS) == "cp1 cp2 cp3 w1 pod"


def test_pods_reach_service_addresses_on_their_node_in_ipvs_mode() -> None:
    of = managed(kube_proxy={"mode": "ipvs"})
    [opening] = [one for one in host_openings(of, of.host("w1")) if one.chain == INPUT and not one.protocol]
    assert (opening.source, opening.destination) == (IPv4Network("10.244.0.0/16"), IPv4Network("10.96.0.0/16"))


def test_openings_are_parsed_as_written_and_other_lines_are_skipped() -> None:
    of = managed(kube_proxy={"mode": "ipvs"})
    openings = host_openings(of, of.host("cp1"))
    damaged = [f"{INPUT}: from 300.0.0.1/32", f"{INPUT}: from 198.18.0.9/32 protocol tcp port 1; reboot", ""]
    assert parse_openings("\n".join([*map(str, openings), *damaged])) == openings
