"""The inbound rules of ufw, the firewall of Debian and Ubuntu."""

import re
from dataclasses import dataclass
from ipaddress import IPv4Network, ip_network
from itertools import pairwise
from typing import Literal

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.network.firewall import Firewall, Rule, port_ranges
from kbootstrap.model.reference.openings import ANYWHERE
from kbootstrap.model.reference.ports import IP_PROTOCOLS
from kbootstrap.shell import Script, sh

_SCRIPT = sh(t"""\
if grep -qs '^ENABLED=yes' /etc/ufw/ufw.conf; then
  grep '^DEFAULT_INPUT_POLICY=' /etc/default/ufw
  grep -hE '^-A ufw-(before|user|after)-input ' /etc/ufw/before.rules /etc/ufw/user.rules /etc/ufw/after.rules
fi
""")
_SUPPORTED_OPTIONS = {"-A", "-s", "-d", "-i", "-p", "-m", "-j", "--dport", "--dports", "--comment"}
_PROTOCOLS = {"all": "", **IP_PROTOCOLS, **dict.fromkeys(("ipencap", "ipv4"), IP_PROTOCOLS["ipip"])}
"""The names that iptables prints for protocol numbers, depending on /etc/protocols."""
_VERDICTS = {"ACCEPT": True, "DROP": False, "REJECT": False}


@dataclass(frozen=True, slots=True)
class Ufw(CommandFact[Firewall | None]):
    """The user's ufw configuration, without kbootstrap's chains; None if ufw is disabled."""

    command = _SCRIPT

    def value(self, output: bytes) -> Firewall | None:
        policy, *lines = output.decode(errors="replace").splitlines() or [""]
        if not policy:
            return None
        return Firewall("ACCEPT" in policy, tuple(rule for line in lines if (rule := _parse_rule(line.split()))))


@dataclass(frozen=True, slots=True)
class UfwLoaded(CommandFact[frozenset[str] | None]):
    """The rules in the kernel that are in kbootstrap's chains or jump to them; None if ufw's chains are not in use."""

    infix: Literal["", "6"] = ""
    """The IP family, as it appears in the names of ip6tables and of ufw's files and chains."""

    @property
    def command(self) -> Script:
        ufw, show = f"ufw{self.infix}", (f"ip{self.infix}tables", "-w", "-S")
        return sh(t"""\
grep -qs '^ENABLED=yes' /etc/ufw/ufw.conf && {show} {ufw}-user-input >/dev/null || exit 0
echo loaded
for chain in {ufw}-after-input {ufw}-after-forward kbootstrap-input kbootstrap-pods; do {show} $chain; done
""")

    def value(self, output: bytes) -> frozenset[str] | None:
        text = re.sub(r"(?<= -p )\S+", lambda name: _PROTOCOLS.get(name[0], name[0]), output.decode(errors="replace"))
        return (
            frozenset(re.findall(r"^-A (?:kbootstrap-.*|\S+ -j kbootstrap-\S+)$", text, re.MULTILINE)) if text else None
        )


def _parse_rule(words: list[str]) -> Rule | None:
    """Parse a rule in iptables-save format; None if it does not decide on new connections from other hosts."""
    options = {word: after for word, after in pairwise(words) if word.startswith("-")}
    verdict = _VERDICTS.get(options.get("-j", ""))
    if verdict is None or "!" in words or options.get("-i") == "lo" or set(options) - _SUPPORTED_OPTIONS:
        return None
    ports = options.get("--dport") or options.get("--dports") or ""
    if ports and not port_ranges(ports):
        return None
    return Rule(
        accepts=verdict,
        source=IPv4Network(ip_network(options.get("-s", str(ANYWHERE)), strict=False)),
        protocol=_PROTOCOLS.get(options.get("-p", ""), options.get("-p", "")),
        ports=port_ranges(ports),
    )
