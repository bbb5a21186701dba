"""Steps that open and close ports in a host's ufw or firewalld. Neither is ever enabled or disabled.

Ports are opened at the start of a run and closed at its end, because hosts use their former roles in between. A record
on the host lists the openings that kbootstrap has made.
"""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import STATE_DIR, PathState
from kbootstrap.model.reference.openings import Opening, parse_openings
from kbootstrap.shell import joined, sh
from kbootstrap.steps import firewalld, ufw
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Change, Paths, Step, fingerprint

RECORD = PathState(STATE_DIR / "firewall")
FACTS: tuple[Fact[Any], ...] = (RECORD, *ufw.FACTS, *firewalld.FACTS)

REMOVE_RULES: tuple[Step, ...] = (
    *ufw.NO_BLOCKS,
    Command(
        "remove kbootstrap's firewall rules",
        sh(t"{ufw.UNLOAD}\n{firewalld.REMOVE}\nrm -f {RECORD.path}"),
        unless=sh(t"[ ! -e {RECORD.path} ]"),
    ),
)


def recorded_openings(facts: Facts) -> set[Opening]:
    """Return the openings that kbootstrap has made on the host."""
    return parse_openings(facts[RECORD].content.decode(errors="replace"))


@dataclass(frozen=True, slots=True)
class OpenPorts:
    """A step that adds `openings` to the recorded ones, and reverts manual edits of the rules."""

    openings: frozenset[Opening]

    def needs(self) -> Sequence[Fact[Any]]:
        return FACTS

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        recorded = recorded_openings(facts)
        wanted = recorded | self.openings
        parts = [
            _record(facts, wanted, touched),
            *ufw.changes(facts, wanted, None),
            *firewalld.changes(facts, wanted, None),
        ]
        title = "open ports in the firewall" if wanted != recorded else "restore kbootstrap's firewall rules"
        return _combine(title, parts, wanted, [f"+ {opening}" for opening in sorted(wanted - recorded)])


@dataclass(frozen=True, slots=True)
class ClosePorts:
    """A step that removes all recorded openings but `openings`. It must follow an `OpenPorts` step for the same."""

    openings: frozenset[Opening]

    def needs(self) -> Sequence[Fact[Any]]:
        return FACTS

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        wanted, stale = self.openings, recorded_openings(facts) - self.openings
        if not stale:
            return None
        loaded = wanted | stale
        parts = [*ufw.changes(facts, wanted, loaded), *firewalld.changes(facts, wanted, loaded)]
        lines = [f"- {opening}" for opening in sorted(stale)]
        return _combine("close ports in the firewall", [*parts, _record(facts, wanted, touched)], wanted, lines)


def _record(facts: Facts, openings: AbstractSet[Opening], touched: Paths) -> Change | None:
    return File(RECORD.path, "".join(f"{opening}\n" for opening in sorted(openings)).encode()).diff(facts, touched)


def _combine(title: str, parts: list[Change | None], wanted: AbstractSet[Opening], lines: list[str]) -> Change | None:
    """Return one change for all parts. Its diff has `lines` and the titles of the parts."""
    if not (due := [part for part in parts if part is not None]):
        return None
    return Change(
        title,
        joined(part.script for part in due),
        fingerprint("firewall", *sorted(wanted), *(part.title for part in due)),
        diff="\n".join((*lines, *(part.title for part in due))),
    )
