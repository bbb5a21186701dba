"""The kinds of output files. An output replaces only a file of its own kind, so a mistyped path destroys nothing."""

import os
import re
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.errors import InvalidInput

_HEAD_BYTES = 512
_STREAMS = (Path("/dev"), Path("/dev/fd"))
"""The directories of paths such as /dev/stdout, which the shell may have redirected to a file."""


@dataclass(frozen=True, slots=True)
class OutputKind:
    """A kind of output file, and the pattern with which such a file begins, in every release."""

    name: str
    start: bytes

    def matches(self, content: bytes) -> bool:
        """Whether a file with this content is of this kind."""
        return re.match(self.start, content) is not None


PLAN = OutputKind("a saved plan", rb'\{\s*"kind": "kbootstrap-plan/')
PROBES = OutputKind("a report in JSON", rb'\{\s*"kind": "kbootstrap-probes/')
HTML = OutputKind("an HTML report", rb"\s*<!doctype html>")
JUNIT = OutputKind("a JUnit report", rb"(<\?xml[^>]*>)?\s*<testsuite")
METRICS = OutputKind("a file of drill metrics", rb"# HELP kbootstrap_drill_")
RUNBOOK = OutputKind("a runbook", rb"# Recovery of the cluster ")
LAB_INVENTORY = OutputKind("a lab's inventory", rb"# The hosts of `kbootstrap lab up`")
BUNDLE = OutputKind("a bundle", rb"bundle\.json\0")

_KINDS = (PLAN, PROBES, HTML, JUNIT, METRICS, RUNBOOK, LAB_INVENTORY, BUNDLE)


def kind_of(text: str) -> OutputKind:
    """Return the kind of an output. Every output must have one."""
    [kind] = (kind for kind in _KINDS if kind.matches(text[:_HEAD_BYTES].encode()))
    return kind


def require_replaceable(path: Path, kind: OutputKind) -> None:
    """Raise InvalidInput if `path` is a directory, or a file with anything but an earlier output of this kind."""
    if os.path.isdir(path):  # noqa: PTH112 - `Path.is_dir` can raise PermissionError
        raise InvalidInput(f"{path} cannot be written: it is a directory", hint="pass the name of a file")
    if path.parent in _STREAMS or not os.path.isfile(path):  # noqa: PTH113 - likewise
        return
    hint = "choose another file name, or move that file away"
    try:
        with path.open("rb") as file:
            head = file.read(_HEAD_BYTES)
    except OSError as error:
        raise InvalidInput(f"{path} is not replaced: it cannot be read ({error.strerror})", hint=hint) from error
    if head.strip() and not kind.matches(head):
        raise InvalidInput(f"{path} is not replaced: it is not {kind.name}", hint=hint)


def require_writable(path: Path, kind: OutputKind) -> None:
    """Raise InvalidInput now if an output of this kind could not be written to `path` after a long run."""
    if not os.access(path.parent, os.W_OK | os.X_OK):
        raise InvalidInput(f"{path} cannot be written: the directory does not exist or is not writable")
    if os.access(path, os.F_OK) and not os.access(path, os.W_OK):
        raise InvalidInput(f"{path} cannot be written: it is read-only")
    require_replaceable(path, kind)
