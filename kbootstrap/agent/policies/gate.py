"""The gate: nftables rules that drop the new connections of the node's pods, except those of admitted pods.

kube-router learns a pod's address only after its containers have started. Its own `--netpol-default-deny` rejects such
connections, also those of pods that no policy selects. A dropped packet is sent again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

TABLE = "kbootstrap-policies"
FAMILIES = ("ip", "ip6")

_HOOKS = ("input", "forward", "output")
"""With IPVS, a packet to a Service leaves through `output`."""


def removal(family: str) -> str:
    """Return the nftables commands that remove the gate of an IP family, whether or not it exists."""
    return f"add table {family} {TABLE}\ndelete table {family} {TABLE}\n"


def gate(family: str, bridge: str, pod_cidrs: Sequence[str], admitted: Iterable[str] = ()) -> str:
    """Return the nftables commands that replace the gate of an IP family; empty if no pod CIDR has that family."""
    is_ipv6, table = family == "ip6", f"{family} {TABLE}"
    cidrs = [cidr for cidr in pod_cidrs if (":" in cidr) == is_ipv6]
    rules = ["ct state established,related return"]
    rules += ["icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } return"] if is_ipv6 else []
    for cidr in cidrs:
        rules.append(f'iifname "{bridge}" {family} saddr {cidr} {family} saddr != @admitted drop')
        # No policy keeps a node from its own pods.
        rules.append(
            f'oifname "{bridge}" {family} daddr {cidr} {family} daddr != @admitted fib saddr type != local drop'
        )
    commands = [
        f"add table {table}",
        f"flush table {table}",
        f"add set {table} admitted {{ type {'ipv6_addr' if is_ipv6 else 'ipv4_addr'}; }}",
        f"flush set {table} admitted",
        *(f"add element {table} admitted {{ {address} }}" for address in sorted(admitted)),
        f"add chain {table} gate",
        *(f"add rule {table} gate {rule}" for rule in rules),
        *(f"add chain {table} {hook} {{ type filter hook {hook} priority filter - 10; }}" for hook in _HOOKS),
        *(f"add rule {table} {hook} jump gate" for hook in _HOOKS),
    ]
    return "".join(f"{command}\n" for command in commands) if cidrs else ""
