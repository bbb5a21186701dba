"""What decides the fate of a packet on a host, apart from the main routing table: policy routing and filters."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

_DEFAULT_RULE = re.compile(r"\d+: from all lookup (local|main|default)")
_OF_KUBERNETES = re.compile(r"kube-proxy|flannel|KUBE-|CILIUM")


@dataclass(frozen=True, slots=True)
class RoutingRules(CommandFact[tuple[str, ...]]):
    """The IPv4 policy routing rules, without the kernel's three."""

    command = sh(t"ip -4 rule show")

    def value(self, output: bytes) -> tuple[str, ...]:
        rules = (" ".join(line.split()) for line in output.decode(errors="replace").splitlines())
        return tuple(rule for rule in rules if not _DEFAULT_RULE.fullmatch(rule))


@dataclass(frozen=True, slots=True)
class ChosenRoutes(CommandFact[Mapping[IPv4Address, str]]):
    """The interface that the kernel chooses for each address; empty if it discards the packets."""

    addresses: tuple[IPv4Address, ...]

    @property
    def command(self) -> Script:
        return sh(t"printf 'route get %s\\n' {self.addresses} | ip -force -oneline -batch -")

    def value(self, output: bytes) -> Mapping[IPv4Address, str]:
        chosen = dict(re.findall(r"(?m)^(?:[a-z]+ )?([\d.]+) .*?\bdev (\S+)", output.decode(errors="replace")))
        return {address: chosen.get(str(address), "") for address in self.addresses}


@dataclass(frozen=True, slots=True)
class DroppingChains(CommandFact[tuple[str, ...]]):
    """The nftables chains that can drop or reject packets, as "FAMILY TABLE CHAIN", without those of Kubernetes."""

    @property
    def command(self) -> Script:
        return sh(t"timeout {scaled(2)} nft --terse list ruleset | grep -iE '^\\s*(table|chain) |drop|reject'")

    def value(self, output: bytes) -> tuple[str, ...]:
        table, chain, dropping = "", "", dict[str, None]()
        for kind, *words in map(str.split, output.decode(errors="replace").splitlines()):
            if kind == "table":
                table, chain = " ".join(words[:2]), ""
            elif kind == "chain":
                chain = words[0]
            elif chain and not _OF_KUBERNETES.search(f"{table} {chain}"):
                dropping[f"{table} {chain}"] = None
        return tuple(dropping)
