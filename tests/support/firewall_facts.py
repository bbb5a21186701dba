"""The facts of a host's firewall."""

from collections.abc import Collection, Mapping
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.firewalld import POLICIES
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from kbootstrap.model.reference.openings import INPUT, PODS, Opening
from kbootstrap.steps.firewall import FACTS, RECORD


def file(text: str) -> PathStat:
    return PathStat("file", 0o644, "root", "root", text.encode())


def facts(recorded: Collection[Opening] = (), more: Mapping[Fact[Any], object] | None = None) -> Facts:
    values: dict[Fact[Any], object] = {fact: ABSENT if isinstance(fact, PathState) else None for fact in FACTS}
    if recorded:
        values[RECORD] = file("".join(f"{opening}\n" for opening in sorted(recorded)))
    return Facts({**values, **(more or {})})


def with_policies(*rules: str, ports: str = "") -> dict[Fact[Any], object]:
    listing = "".join(
        f"{name} (active)\n  priority: 30000\n  target: CONTINUE\n  ingress-zones: ANY\n  egress-zones: {egress}\n"
        f"  ports: {ports}\n  masquerade: no\n  rich rules: \n" + "".join(f"\t{rule}\n" for rule in own) + "\n"
        for name, egress, own in ((INPUT, "HOST", rules), (PODS, "ANY", ()))
    )
    return {POLICIES: POLICIES.value(listing.encode())}
