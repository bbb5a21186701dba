"""The marker files that a drill leaves on a host while it injects a fault there."""

import json
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.formats import from_value
from kbootstrap.shell import sh

DIRECTORY = STATE_DIR / "drill"
"""Exists while a fault is injected. After an interrupted drill, it remains until the next drill."""
MARKER_FILE = DIRECTORY / "mark.json"
REVERTED_FILE = DIRECTORY / "undone"
"""Exists once the host has reverted the fault by itself, and contains the time (ISO 8601, UTC)."""


@dataclass(frozen=True, slots=True)
class DrillMarker:
    """A host's record of an injected fault: the run, drill, user, start time, and when the host itself reverted it."""

    run: str
    drill: str
    who: str
    since: str
    reverted_at: str = ""


@dataclass(frozen=True, slots=True)
class DrillMarkerFile(CommandFact[DrillMarker | None]):
    """A host's record of a fault injected by a failure drill; None if no drill is active or left a record there."""

    command = sh(t"[ ! -e {MARKER_FILE} ] || {{ cat {MARKER_FILE} && cat {REVERTED_FILE}; }}")

    def value(self, output: bytes) -> DrillMarker | None:
        lines = output.decode(errors="replace").splitlines()
        try:
            return from_value(DrillMarker, {**json.loads(lines[0]), "undone": "".join(lines[1:2])})
        except ValueError, TypeError, IndexError:
            return None
