"""Whether a shell command succeeds."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from kbootstrap.facts.fact import Fact

_TEST = r"(! )?\[ [^][$`;&|()<>\n]* \]"
_PLAIN = re.compile(rf"{_TEST}( (&&|\|\|) {_TEST})*")
"""Tests that print nothing, set no variable and cannot end the shell, and so need no subshell."""


@dataclass(frozen=True, slots=True)
class Succeeds(Fact[bool]):
    """Whether `command` exits with code 0. The command must not change anything."""

    command: str

    @classmethod
    def script(cls, facts: Sequence[Self]) -> str:
        tests = (
            fact.command if _PLAIN.fullmatch(fact.command) else f"( {fact.command}\n) >/dev/null" for fact in facts
        )
        return "\n".join(f"if {test}; then echo yes; else echo no; fi" for test in tests)

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, bool]:
        return dict(zip(facts, (line == b"yes" for line in output.split()), strict=True))
