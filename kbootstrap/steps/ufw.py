"""kbootstrap's rules in ufw: two chains per IP family, in after.rules and after6.rules so that the user's come first.

The `ufw` command is not used. It would take over a rule of the user's that matches the same packets, and before
version 0.36.2 it does not know VRRP.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any, Literal

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.ufw import UfwLoaded
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.reference.openings import ANYWHERE, INPUT, PODS, Opening
from kbootstrap.shell import Script, heredoc, joined, sh
from kbootstrap.steps.block import Block
from kbootstrap.steps.step import Change


@dataclass(frozen=True, slots=True)
class Family:
    """ufw's file and chains for an IP version. Those of IPv6 have the `infix` 6 in their names."""

    version: int
    infix: Literal["", "6"]

    @property
    def file(self) -> PurePosixPath:
        return PurePosixPath(f"/etc/ufw/after{self.infix}.rules")

    @property
    def iptables(self) -> str:
        return f"ip{self.infix}tables"

    @property
    def jumps(self) -> tuple[Script, Script]:
        ufw = f"ufw{self.infix}"
        return sh(t"{ufw}-after-input -j {INPUT}"), sh(t"{ufw}-after-forward -j {PODS}")

    @property
    def unload(self) -> Script:
        """Shell that removes the chains from the kernel."""
        run = (self.iptables, "-w")
        return joined(
            sh(
                t"while {run} -D {jump} 2>/dev/null; do :; done\n"
                t"if {run} -F {chain} 2>/dev/null; then {run} -X {chain}; fi"
            )
            for jump, chain in zip(self.jumps, (INPUT, PODS), strict=True)
        )


IPV4, IPV6 = _FAMILIES = Family(4, ""), Family(6, "6")
_MARKER = "kbootstrap"

FACTS: tuple[Fact[Any], ...] = tuple(
    fact for family in _FAMILIES for fact in (PathState(family.file), UfwLoaded(family.infix))
)
NO_BLOCKS = tuple(Block(family.file, _MARKER, "") for family in _FAMILIES)
UNLOAD = joined(family.unload for family in _FAMILIES)


def changes(facts: Facts, wanted: Collection[Opening], loaded: Collection[Opening] | None) -> Iterator[Change | None]:
    """Yield the changes that save the rules if ufw is installed, and load them if it is enabled.

    `loaded` is what an earlier change of the plan loads, if there is one.
    """
    for family in _FAMILIES:
        if not facts[PathState(family.file)].exists:
            continue
        rules = _rules([opening for opening in wanted if opening.source.version == family.version])
        now, jumps = facts[UfwLoaded(family.infix)], [f"-A {jump}" for jump in family.jumps]
        yield Block(family.file, _MARKER, _table([*rules, *jumps]) if rules else "").diff(facts, frozenset())
        if not rules:
            if now or (now is not None and any(opening.source.version == family.version for opening in loaded or ())):
                yield Change(f"remove the IPv{family.version} rules from ufw", family.unload, "")
        elif now is not None and (loaded is not None or now != {*rules, *jumps}):
            run = family.iptables
            link = joined(sh(t"{run} -w -C {jump} 2>/dev/null || {run} -w -A {jump}") for jump in family.jumps)
            # One transaction replaces the content of both chains.
            script = sh(t"{run}-restore -w --noflush {heredoc('END', _table(rules))}\n{link}")
            yield Change(f"load the IPv{family.version} rules into ufw", script, "")


def _table(rules: list[str]) -> str:
    return "".join(f"{line}\n" for line in ("*filter", f":{INPUT} - [0:0]", f":{PODS} - [0:0]", *rules, "COMMIT"))


def _rules(openings: Collection[Opening]) -> list[str]:
    """Return the rules as `iptables -S` prints them."""
    rules = []
    for opening in sorted(openings):
        words = [f"-A {opening.chain}"]
        words += [f"-s {opening.source}"] if opening.source.prefixlen else []
        words += [f"-d {opening.destination}"] if opening.destination != ANYWHERE else []
        words += [f"-p {opening.protocol}"] if opening.protocol else []
        words += [f"-m {opening.protocol} --dport {opening.ports.replace('-', ':')}"] if opening.ports else []
        rules.append(f"{' '.join(words)} -j ACCEPT")
        if opening.chain == PODS and opening.destination == ANYWHERE:  # NodePorts and hostPorts, as firewalld does
            rules.append(f"-A {PODS} -d {opening.source} -m conntrack --ctstate DNAT -j ACCEPT")
    return rules
