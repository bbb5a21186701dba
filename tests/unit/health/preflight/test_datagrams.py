"""Which hosts exchange VXLAN and VRRP packets, and the exchange itself in a network namespace."""

import os
import subprocess
from dataclasses import replace
from ipaddress import IPv4Address

import pytest

from kbootstrap.facts.network.datagrams import UDP, VRRP, Datagrams
from kbootstrap.health.preflight.datagrams import GROUP_SIZE, groups, required_traffic
from tests.support.golden.contexts import TOPOLOGIES

A, B, C = (IPv4Address(f"127.0.0.{last}") for last in (11, 12, 13))


@pytest.mark.parametrize("count", [0, 1, 2, GROUP_SIZE, GROUP_SIZE + 1, 1000])
def test_every_host_is_in_a_group_with_the_first(count: int) -> None:
    hosts = [replace(TOPOLOGIES["vip"].host("w1"), name=f"w{number}") for number in range(count)]
    found = groups(hosts)
    assert [host for group in found for host in group[1:]] == hosts[1:]
    assert all(group[0] == hosts[0] and 2 <= len(group) <= GROUP_SIZE for group in found)


def test_vrrp_is_tested_between_vip_hosts() -> None:
    cluster = TOPOLOGIES["load-balancers"]
    senders = {traffic.protocol: traffic.hosts for traffic in required_traffic(cluster)}
    assert senders == {UDP: cluster.nodes, VRRP: cluster.load_balancers}


def test_a_host_that_cannot_listen_is_not_reported_as_filtered() -> None:
    assert Datagrams(UDP, 8472, A, (B,)).value(b"") is None


@pytest.mark.slow
@pytest.mark.skipif(os.getuid() != 0, reason="makes a network namespace")
@pytest.mark.parametrize(("protocol", "port", "match"), [(UDP, 8472, "udp dport 8472"), (VRRP, 0, "ip protocol 112")])
def test_packets_lost_in_one_direction(protocol: int, port: int, match: str) -> None:
    facts = [Datagrams(protocol, port, own, tuple(peer for peer in (A, B, C) if peer != own)) for own in (A, B, C)]
    rule = f"ip saddr {A} ip daddr {B} {match} drop"
    script = f"ip link set lo up; nft 'table ip t {{ chain c {{ type filter hook input priority 0; {rule}; }}; }}'\n"
    script += "".join(f'echo "{fact.address} $({fact.command})" &\n' for fact in facts) + "wait"
    done = subprocess.run(["unshare", "--net", "sh", "-c", script], capture_output=True, timeout=60, check=True)
    lines = sorted(done.stdout.splitlines())
    heard = [fact.value(line.partition(b" ")[2]) for fact, line in zip(facts, lines, strict=True)]
    assert heard == [{B, C}, {C}, {A, B}]
