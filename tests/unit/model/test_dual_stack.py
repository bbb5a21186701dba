"""IPv6 entries of addresses and CIDRs."""

import pytest

from kbootstrap.model.proxy_config import no_proxy_entries
from tests.support.inventories import BASE, DUAL, NETWORK


@pytest.mark.parametrize(
    "written", ["[198.18.0.21, 2001:2::21]", '"198.18.0.21,2001:2::21"', "[198.18.0.21, 2001:2:0:0:0:0:0:0021]"]
)
def test_each_key_has_both_families(loader, written):
    cluster = loader.load(DUAL.replace("[198.18.0.21, 2001:2::21]", written))
    network = cluster.settings.network
    assert [*map(str, cluster.node_addresses(cluster.host("w1")))] == ["198.18.0.21", "2001:2::21"]
    assert [*map(str, cluster.with_vips6(cluster.vips))] == ["198.18.0.100", "2001:2::100"]
    assert (str(network.pods), network.node_prefix6, str(cluster.dns_address6)) == (
        "10.244.0.0/16",
        64,
        "fd00:10:96::a",
    )
    assert {"2001:2::/64", "fd00:10:244::/48", "fd00:10:96::/108"} <= {*no_proxy_entries(cluster)}
    assert not loader.notes


def test_a_list_of_one_is_single_stack(loader):
    assert not loader.load(f"{BASE}network: {{pods: [10.1.0.0/16]}}").settings.network.is_dual_stack


def test_an_ipv6_vip_needs_no_ipv6_pods(loader):
    cluster = loader.load(DUAL.replace(NETWORK, "").replace("[198.18.0.21, 2001:2::21]", "198.18.0.21"))
    assert cluster.vips6 and len(cluster.node_addresses(cluster.host("cp1"))) == 1


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("[198.18.0.21, 2001:2::21]", "2001:2::21", "clusters without IPv4 are not supported"),
        ("[198.18.0.21, 2001:2::21]", "[2001:2::21, 198.18.0.21]", "IPv4 is the primary family"),
        ("[198.18.0.21, 2001:2::21]", "198.18.0.21", "this host needs an IPv6 address"),
        ("[198.18.0.21, 2001:2::21]", "[]", "exactly one entry"),
        ("2001:2::21", "198.18.0.31", "exactly one entry"),
        ("2001:2::21", "2001:2::21/64", "is a CIDR, not an address"),
        ("2001:2::21", "2001:2::2g", "is not an IPv6 address"),
        ("2001:2::21", "'2001:2::21%$(id)'", "is not an IPv6 address"),
        ("2001:2::21", "fe80::21", "link-local"),
        ("2001:2::22", "2001:2::21", "already used by hosts.w1.address"),
        ("2001:2::100", "2001:2::11", "already used by hosts.cp1.address"),
        ("2001:2::21", "fd00:10:244::21", "is inside network.pods"),
        (", fd00:10:96::/108", "", "both pods and Services"),
        ("fd00:10:96::/108", "fd00:10:96::/64", "between /108 and /124"),
        ("fd00:10:96::/108", "fd00:10:96::1/108", "host bits"),
        ("fd00:10:96::/108", "fd00:10:244::/108", "overlaps the pod CIDR"),
        ("network: {", "network: {former_pods: [10.1.0.0/16], ", "cannot be migrated"),
        ("network: {", "network: {pods6: fd00::/48, ", "unknown key"),
    ],
)
def test_a_mistake_gives_one_error(loader, old, new, message):
    assert message in loader.problem(DUAL.replace(old, new)).message
