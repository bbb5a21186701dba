"""kbootstrap's rules in ufw: two iptables chains, defined in after.rules so that the user's rules come first.

The `ufw` command is not used. It would take over a rule of the user's that matches the same packets, and before
version 0.36.2 it does not know VRRP.
"""

from collections.abc import Collection, Iterator
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.ufw import UfwLoaded
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.reference.openings import ANYWHERE, INPUT, PODS, Opening
from kbootstrap.steps.block import Block
from kbootstrap.steps.step import Change

RULES_FILE = PurePosixPath("/etc/ufw/after.rules")
FACTS: tuple[Fact[Any], ...] = (PathState(RULES_FILE), UfwLoaded())
NO_BLOCK = Block(RULES_FILE, "kbootstrap", "")

_JUMPS = (f"ufw-after-input -j {INPUT}", f"ufw-after-forward -j {PODS}")

UNLOAD = "\n".join(
    f"while iptables -w -D {jump} 2>/dev/null; do :; done\n"
    f"if iptables -w -F {chain} 2>/dev/null; then iptables -w -X {chain}; fi"
    for jump, chain in zip(_JUMPS, (INPUT, PODS), strict=True)
)
"""Shell that removes the chains from the kernel."""


def changes(seen: Facts, wanted: Collection[Opening], loaded: Collection[Opening] | None) -> Iterator[Change | None]:
    """Yield the changes that save the rules if ufw is installed, and load them if it is enabled.

    `loaded` is what an earlier change of the plan loads, if there is one.
    """
    if not seen[PathState(RULES_FILE)].exists:
        return
    rules, jumps = _rules(wanted), [f"-A {jump}" for jump in _JUMPS]
    yield Block(RULES_FILE, NO_BLOCK.marker, _table([*rules, *jumps])).diff(seen, frozenset())
    now = seen[UfwLoaded()]
    if now is not None and (loaded is not None or now != {*rules, *jumps}):
        link = "\n".join(f"iptables -w -C {jump} 2>/dev/null || iptables -w -A {jump}" for jump in _JUMPS)
        # One transaction replaces the content of both chains.
        yield Change(
            "load the rules into ufw", f"iptables-restore -w --noflush <<'END'\n{_table(rules)}END\n{link}", ""
        )


def _table(rules: list[str]) -> str:
    return "".join(f"{line}\n" for line in ("*filter", f":{INPUT} - [0:0]", f":{PODS} - [0:0]", *rules, "COMMIT"))


def _rules(openings: Collection[Opening]) -> list[str]:
    """Return the rules as `iptables -S` prints them."""
    rules = []
    for opening in sorted(openings):
        words = [f"-A {opening.chain}"]
        words += [f"-s {opening.source}"] if opening.source != ANYWHERE else []
        words += [f"-d {opening.destination}"] if opening.destination != ANYWHERE else []
        words += [f"-p {opening.protocol}"] if opening.protocol else []
        words += [f"-m {opening.protocol} --dport {opening.ports.replace('-', ':')}"] if opening.ports else []
        rules.append(f"{' '.join(words)} -j ACCEPT")
        if opening.chain == PODS and opening.destination == ANYWHERE:  # NodePorts and hostPorts, as firewalld does
            rules.append(f"-A {PODS} -d {opening.source} -m conntrack --ctstate DNAT -j ACCEPT")
    return rules
