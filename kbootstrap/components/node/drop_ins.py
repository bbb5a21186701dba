"""containerd's drop-in files, which belong to the user or to installers such as nvidia-ctk."""

import tomllib
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact, Facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.shell import sh
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Change, Paths

PATTERN = sh(t"/etc/containerd/conf.d/*.toml")


@dataclass(frozen=True, slots=True)
class DropIns(CommandFact[Mapping[PurePosixPath, str | None]]):
    """The paths of a host's drop-ins, each with its syntax error, if any."""

    command = sh(
        t'for file in {PATTERN}; do [ -f "$file" ] || continue\n'
        t"  printf '%s\\0' \"$file\"; tr '\\0' '\\1' <\"$file\"; printf '\\0'\ndone"
    )

    def value(self, output: bytes) -> Mapping[PurePosixPath, str | None]:
        parts = output.decode(errors="replace").split("\0")
        files = sorted(zip(parts[::2], parts[1::2], strict=False))
        return {PurePosixPath(path): _syntax_error(text) for path, text in files}


def _syntax_error(text: str) -> str | None:
    try:
        tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        return str(error)
    return None


@dataclass(frozen=True, slots=True)
class TomlFile(File):
    """A file that may be formatted in any way. NVIDIA's GPU Operator reformats config.toml at each of its starts."""

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        content = facts[PathState(self.path)].content
        with suppress(ValueError):
            if tomllib.loads(content.decode()) == tomllib.loads(self.content.decode()):
                return File.diff(replace(self, content=content), facts, touched)
        change = File.diff(self, facts, touched)
        if change and content and b"kbootstrap" not in content:  # it may have the passwords of registries
            return replace(change, diff="replaces the configuration of another installation")
        return change
