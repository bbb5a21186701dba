"""Graceful handover of a virtual IP: new clients must reach the next holder."""

from collections.abc import Iterable

from kbootstrap.grouping import grouped
from kbootstrap.model.values.families import IpAddress, url_host

TABLE = "kbootstrap-handover"

DRAIN_SECONDS = 0.2
"""Time for in-flight requests to complete; 99% do on a busy cluster. It counts toward the 0.5 s that a handover may
cost new connections. An unanswered SYN is retransmitted after 1 s (RFC 6298, 2.1), when both this time and the VRRP
handover (0.1 to 0.65 s, measured) are over."""

LAST_REQUEST_SECONDS = 0.05
"""Time for the last requests on open connections to complete. Later requests are not acknowledged, or their clients
would wait for a response that can no longer be sent."""

RULE_TTL_SECONDS = 3
"""The drop rules expire after this time, even if nothing removes them."""


def drain_vips(vips: Iterable[IpAddress]) -> str:
    """Shell that drains `vips`: it drops new connections, to be retried at the next holder, and lets requests finish.

    Packets are dropped before NodePorts are translated. Once the address is gone, packets that still arrive for it are
    not forwarded back to the network: clients would get "no route", or a refusal from the next holder.

    Then open connections are reset, if the kernel supports it, and TIME_WAIT entries are removed. Clients notice at
    once, and if the address returns soon, no old connection collides with a new one from the same client port.

    Fails if nft is not available, or if the host has none of the addresses.
    """
    leaving = sorted(vips, key=lambda vip: (vip.version, vip))
    families = grouped(leaving, lambda vip: vip.version)
    tables = (_table(version, addresses) for version, addresses in families.items())
    device = f"device=$(ip -oneline address | awk '/ ({'|'.join(map(str, leaving))})[/]/ {{ print $2; exit }}')"
    connections = f"state connected '( {' or '.join(f'src {url_host(vip)}' for vip in leaving)} )'"
    return (
        f'{device} && nft "{"; ".join(tables)}" && sleep {DRAIN_SECONDS + LAST_REQUEST_SECONDS:g}'
        f" && {{ ss --kill --no-header --tcp {connections} >/dev/null 2>&1 || :; }}"
    )


def _table(version: int, vips: Iterable[IpAddress]) -> str:
    """Return the nft commands for one IP family. They drop new connections, and after DRAIN_SECONDS also requests.

    The kernel times that second stage: on a busy host, starting nft again would add up to 0.1 s to the outage.
    """
    ip, addresses = "ip6" if version == 6 else "ip", ", ".join(map(str, vips))

    def expiring(name: str, seconds: float) -> str:
        timeout = f"flags timeout; timeout {seconds * 1000:.0f}ms"
        return f"set {name} {{ type ipv{version}_addr; {timeout}; elements = {{ {addresses} }}; }};"

    return (
        f"table {ip} {TABLE}; delete table {ip} {TABLE}; table {ip} {TABLE} {{"
        f" {expiring('leaving', RULE_TTL_SECONDS)} {expiring('draining', DRAIN_SECONDS)}"
        " chain prerouting { type filter hook prerouting priority -300;"
        f" {ip} daddr @leaving fib daddr type local tcp flags & (syn | ack) == syn drop;"
        f" {ip} daddr @leaving {ip} daddr != @draining fib daddr type local tcp flags & psh == psh drop; }};"
        " chain forward { type filter hook forward priority -10;"
        f" iifname $device oifname $device {ip} daddr @leaving drop; }}; }}"
    )
