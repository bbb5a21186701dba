"""Graceful handover of a virtual IP: new clients must reach the next holder."""

from collections.abc import Collection, Iterable, Sequence

from kbootstrap.grouping import grouped
from kbootstrap.model.values.families import IpAddress
from kbootstrap.shell import Script, joined, quote, sh
from kbootstrap.urls import url_host

TABLE = "kbootstrap-handover"

TRACKING_SECONDS = 1
"""For this time before the drain, new connections are served and tracked. Older ones count as persistent."""

DRAIN_SECONDS = 0.2
"""Timeout for tracked connections to close; 99% do on a busy cluster. It counts toward the 0.5 s that a handover may
cost new connections. An unanswered SYN is retransmitted after 1 s (RFC 6298, 2.1), when both this time and the VRRP
handover (0.1 to 0.65 s, measured) are over."""

LAST_REQUEST_SECONDS = 0.05
"""Time for the last requests on open connections to complete. Later requests are not acknowledged, or their clients
would wait for a response that can no longer be sent."""

RULE_TTL_SECONDS = 3
"""The drop rules expire this long after the drain begins, even if nothing removes them."""


def drain_vips(vips: Iterable[IpAddress]) -> Script:
    """Shell that drains `vips`: it drops new connections, to be retried at the next holder, and lets requests finish.

    The drain ends as soon as the recent connections have closed, because no new client is served until then.

    Packets are dropped before NodePorts are translated. Once the address is gone, packets that still arrive for it are
    not forwarded back to the network: clients would get "no route", or a refusal from the next holder.

    Then open connections are reset, if the kernel supports it, and TIME_WAIT entries are removed. Clients notice at
    once, and if the address returns soon, no old connection collides with a new one from the same client port.

    Fails if nft is not available, or if the host has none of the addresses.
    """
    leaving = sorted(vips, key=lambda vip: (vip.version, vip))
    families = grouped(leaving, lambda vip: "ip6" if vip.version == 6 else "ip")
    tables = (_table(ip, addresses) for ip, addresses in families.items())
    device = sh(t"device=$(ip -oneline address | awk '/ ({'|'.join(map(str, leaving))})[/]/ {{ print $2; exit }}')")
    connections = sh(t"state connected '( {' or '.join(f'src {url_host(vip)}' for vip in leaving)} )'")
    # Not `timeout`: that of uutils looks at its command, and at the clock, only every 0.1 s.
    return sh(
        t'{device} && nft "{joined(tables, "; ")}" && sleep {TRACKING_SECONDS}'
        t" && {{ sleep {DRAIN_SECONDS + LAST_REQUEST_SECONDS:g} & limit=$!;"
        t" {{ {_wait_until_drained(families)}; kill $limit; }} & waiting=$!; wait $limit || :; kill $waiting || :;"
        t" ss --kill --no-header --tcp {connections} || :; }} >/dev/null 2>&1"
    )


def _wait_until_drained(families: Collection[str]) -> Script:
    """Shell that waits until no tracked connection is open, then drops further requests and lets the last finish."""
    listed = joined((sh(t"nft list set {ip} {TABLE} recent") for ip in families), " && ")
    flush = "; ".join(f"flush set {ip} {TABLE} draining" for ip in families)
    return sh(
        t'until open=$({listed}) && [ "${{open#*elements}}" = "$open" ] && nft "{flush}"; do sleep 0.01; done;'
        t" sleep {LAST_REQUEST_SECONDS}"
    )


def _table(ip: str, vips: Sequence[IpAddress]) -> Script:
    """Return the nft commands for one IP family. They track new connections, then drop them, then also drop requests.

    Expiring sets start each stage on time, however long nft takes to start on a busy host.
    """
    kind, addresses, client = (
        f"ipv{vips[0].version}_addr",
        joined(map(quote, vips), ", "),
        sh(t"{ip} saddr . tcp sport"),
    )

    def expiring(name: str, seconds: float) -> Script:
        timeout = sh(t"flags timeout; timeout {(TRACKING_SECONDS + seconds) * 1000:.0f}ms")
        return sh(t"set {name} {{ type {kind}; {timeout}; elements = {{ {addresses} }}; }};")

    return sh(
        t"table {ip} {TABLE}; delete table {ip} {TABLE}; table {ip} {TABLE} {{"
        t" {expiring('accepting', 0)} {expiring('draining', DRAIN_SECONDS)} {expiring('leaving', RULE_TTL_SECONDS)}"
        t" set recent {{ type {kind} . inet_service; flags dynamic; }};"
        t" chain prerouting {{ type filter hook prerouting priority -300;"
        t" {ip} daddr @draining tcp flags & (fin | rst) != 0 delete @recent {{ {client} }};"
        t" {ip} daddr @accepting fib daddr type local tcp flags & (syn | ack) == syn add @recent {{ {client} }};"
        t" {ip} daddr @accepting accept;"
        t" {ip} daddr @leaving fib daddr type local tcp flags & (syn | ack) == syn drop;"
        t" {ip} daddr @leaving {ip} daddr != @draining fib daddr type local tcp flags & psh == psh drop; }};"
        t" chain forward {{ type filter hook forward priority -10;"
        t" iifname $device oifname $device {ip} daddr @leaving drop; }}; }}"
    )
