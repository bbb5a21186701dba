"""What kube-proxy has put into a node's kernel. Its own health check and metrics do not show a lost watch."""

from collections.abc import Hashable
from dataclasses import dataclass
from functools import lru_cache

from kbootstrap.facts.fact import CommandFact, pause
from kbootstrap.kube.requests import decompressed
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

ANY_MODE = "any"
TIMEOUT_SECONDS = 4

_IPTABLES = "^-A KUBE-(SERVICES|SEP-)"
_IPVS = "[ ! -e /proc/net/ip_vs ] || ipvsadm --save --numeric"
_NFTABLES = "for ip in ip ip6; do nft list table $ip kube-proxy; done | grep -E 'goto|drop|dnat'"
"""Without the sets `cluster-ips` and `hairpin-connections`, which forward nothing."""
_RULES = {
    "nftables": _NFTABLES,
    "iptables": f"{{ iptables-save; ip6tables-save; }} | grep -E '{_IPTABLES}'",
    "ipvs": _IPVS,
    ANY_MODE: (
        f"pidof kube-proxy >/dev/null || exit; {_NFTABLES}; {_IPVS};"
        f" for tool in iptables ip6tables; do $tool-nft-save; $tool-legacy-save; done | grep -E '{_IPTABLES}'"
    ),
}
_ADDRESS = r"[0-9]+(\.[0-9]+){3}|[0-9a-f]*:[0-9a-f]*:[0-9a-f:]*"


@dataclass(frozen=True, slots=True)
class ServiceRules(CommandFact[frozenset[str]]):
    """The addresses of Services and endpoints in the rules of kube-proxy's `mode`; empty if they cannot be read."""

    concurrent = True

    mode: str
    delay: int = 0
    """The seconds to wait before a second read."""

    @property
    def batch(self) -> Hashable:
        """Its output is binary, so no other can follow it."""
        return self

    @property
    def command(self) -> Script:
        rules = sh(t'timeout {scaled(TIMEOUT_SECONDS)} sh -c "$list"; [ $? = 124 ] || echo ::')
        listed = sh(t"{{ {rules}; }} | grep -oE '{_ADDRESS}' | sort -u | gzip -1")
        return sh(t"{pause(self.delay)}list={_RULES[self.mode]}\n{listed}")

    def value(self, output: bytes) -> frozenset[str]:
        return _addresses(output)


@lru_cache(maxsize=8)  # most nodes have the same rules
def _addresses(output: bytes) -> frozenset[str]:
    """The address `::` marks a list that was not cut off."""
    addresses = frozenset(decompressed(output).decode(errors="replace").split())
    return addresses if "::" in addresses else frozenset()
