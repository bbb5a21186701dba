"""The command-line flags in a daemon's systemd unit."""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

Flags = Mapping[str, tuple[str, ...]]
"""Values by flag name, without the leading dashes. A repeated flag has several values."""


@dataclass(frozen=True, slots=True)
class UnitFlags(CommandFact[Flags]):
    """The flags in a kbootstrap unit file, which has one flag per line; empty if the file does not exist."""

    path: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"grep '^  --' {self.path}")

    def value(self, output: bytes) -> Flags:
        flags: defaultdict[str, list[str]] = defaultdict(list)
        for line in output.decode(errors="replace").splitlines():
            name, _, value = line.removesuffix("\\").strip().strip('"').removeprefix("--").partition("=")
            flags[name].append(value)
        return {name: tuple(values) for name, values in flags.items()}
