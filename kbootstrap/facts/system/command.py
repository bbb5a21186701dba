"""Whether a shell command succeeds."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from kbootstrap.facts.fact import Fact
from kbootstrap.shell import Script, joined, sh

_TEST = r"(! )?\[ [^][$`;&|()<>\n]* \]"
_PLAIN = re.compile(rf"{_TEST}( (&&|\|\|) {_TEST})*")
"""Tests that print nothing, set no variable and cannot end the shell, and so need no subshell."""


@dataclass(frozen=True, slots=True)
class Succeeds(Fact[bool]):
    """Whether `command` exits with code 0. The command must not change anything."""

    command: Script

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        tests = (
            fact.command if _PLAIN.fullmatch(fact.command) else sh(t"( {fact.command}\n) >/dev/null") for fact in facts
        )
        return joined(sh(t"if {test}; then echo yes; else echo no; fi") for test in tests)

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, bool]:
        return dict(zip(facts, (line == b"yes" for line in output.split()), strict=True))
