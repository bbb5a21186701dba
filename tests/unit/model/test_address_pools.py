"""MetalLB's address pools and BGP peers: their validation, and the objects that they become."""

import pytest

from tests.support.inventories import BASE, DUAL
from tests.support.settings.addons import objects

PEER = "peers: {tor: {address: 198.18.0.1, asn: 64501, local_asn: 64500}}"


def pool(addresses, more="", beside="", addons=""):
    return f"addons: {{metallb: {{pools: {{a: {{addresses: [{addresses}], {more}}}}}, {beside}}}, {addons}}}\n"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (pool("198.18.0.0/24"), "overlaps the address of cp1 (198.18.0.11), and 5 more"),
        (pool("198.18.0.90-198.18.0.100"), "overlaps a VIP (198.18.0.100)"),
        (pool("10.244.9.0/24"), "overlaps the pod CIDR"),
        (pool("10.96.0.7"), "overlaps the Service CIDR"),
        (pool("198.18.0.200/29, 198.18.0.207"), "overlaps 198.18.0.200/29 of the pool a"),
        (pool("198.18.0.1", "protocol: bgp", PEER), "overlaps the peer tor"),
        (pool("198.18.0.201/29"), "host bits"),
        (pool("198.18.0.200-210"), "is not an address range"),
        (pool("198.18.0.210-198.18.0.200"), "from a lower to a higher address"),
        (pool(""), "at least 1"),
        (pool("192.0.2.0/28"), "outside the nodes' subnet"),
        (pool("224.0.0.0/28", "protocol: bgp", PEER), "multicast"),
        (pool("2001:2::200/124"), "not dual-stack"),
        (pool("192.0.2.0/28", "protocol: bgp"), "no BGP peer"),
        (pool("198.18.0.200", beside="secrets: {tor: {env: HOME}}"), "no entry of `peers`"),
        (pool("198.18.0.200", addons="traefik: {address: 198.18.0.201}"), "no pool of the add-on metallb has"),
        ("addons: {traefik: {address: 198.18.0.201}}", "no pool of the add-on metallb has 198.18.0.201"),
        ("addons: {metallb: }", "required key is missing"),
    ],
)
def test_a_mistake_gives_one_error(loader, text, message):
    assert message in loader.problem(BASE + text).message


def test_ipv6_over_bgp_needs_frr(loader):
    assert "own BGP" in loader.problem(DUAL + pool("2001:db8::/120", "protocol: bgp", PEER)).message
    loader.load(DUAL + pool("2001:db8::/120", "protocol: bgp", PEER + ", values: {frrk8s: {enabled: true}}"))


def test_each_pool_is_announced_by_its_protocol(loader):
    cluster = loader.load(BASE + pool("192.0.2.0/28, 192.0.2.77", "protocol: bgp, auto_assign: false", PEER))
    specs = {item["kind"]: item.get("spec") for item in objects("metallb", cluster)}
    assert specs == {
        "Namespace": None,
        "IPAddressPool": {"addresses": ["192.0.2.0-192.0.2.15", "192.0.2.77-192.0.2.77"], "autoAssign": False},
        "BGPAdvertisement": {"ipAddressPools": ["a"]},
        "BGPPeer": {"peerAddress": "198.18.0.1", "peerPort": 179, "peerASN": 64501, "myASN": 64500, "holdTime": "9s"},
    }


def test_the_ingress_controller_asks_for_its_addresses(loader):
    both = "198.18.0.200, 2001:2::200"
    cluster = loader.load(DUAL + pool(both, addons=f"traefik: {{address: [{both}]}}"))
    [service] = [item for item in objects("traefik", cluster) if item.get("spec", {}).get("type") == "LoadBalancer"]
    assert service["metadata"]["annotations"] == {"metallb.io/loadBalancerIPs": "198.18.0.200,2001:2::200"}
    assert [port["port"] for port in service["spec"]["ports"]] == [80, 443]


@pytest.mark.parametrize(
    ("addresses", "subnets", "reserved", "better"),
    [
        ("198.18.0.240/28", "", "broadcast address 198.18.0.255 of 198.18.0.0/24", "198.18.0.240-198.18.0.254"),
        ("198.18.0.0/29", "", "network address 198.18.0.0 of 198.18.0.0/24", "198.18.0.1-198.18.0.7"),
        ("198.18.1.0/24", "", "broadcast address 198.18.1.255 of 198.18.0.0/23", "198.18.1.0-198.18.1.254"),
        ("198.18.0.112/28", "198.18.0.0/25", "address 198.18.0.127 of 198.18.0.0/25", "198.18.0.112-198.18.0.126"),
    ],
)
def test_the_ends_of_the_subnet_get_a_warning(loader, addresses, subnets, reserved, better):
    head = f"{BASE}network: {{hosts: [{subnets}]}}\n"
    warning = loader.warning(head + pool(addresses))
    assert reserved in warning
    assert f"write {better}" in warning
    loader.load(head + pool(better))
    assert loader.notes == []


def test_255_is_an_ordinary_address_with_bgp_or_in_a_larger_subnet(loader):
    for text in (
        pool("198.18.0.240/28", "protocol: bgp", PEER),
        pool("198.18.0.240/28") + "network: {hosts: [198.18.0.0/23]}",
    ):
        loader.load(BASE + text)
        assert loader.notes == []
