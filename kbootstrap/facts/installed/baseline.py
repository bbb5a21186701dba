"""The baseline of a host's managed files, recorded by each `up`, and the files that have drifted from it since.

It holds metadata only, so comparing costs one `find` and needs neither artifacts nor keys.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.shell import Script, sh

BASELINE = STATE_DIR / "baseline"

_DESCRIBE = sh(
    rt"""xargs -r -d '\n' sh -c 'find "$@" -maxdepth 0 -printf "%p\t%y %m %U:%G %l" """
    rt"""\( -type f -printf " %s %T@\n" -o -printf "\n" \)' find"""
)
"""A shell command that prints a line of metadata for each path on its standard input."""


def record_baseline(paths: Iterable[PurePosixPath]) -> Script:
    """Return a script that records the current metadata of these paths as the host's baseline for drift detection."""
    return sh(t"{_lines(paths)} | {_DESCRIBE} >{BASELINE}.new\nmv {BASELINE}.new {BASELINE}")


def baseline_paths(baseline: bytes) -> set[PurePosixPath]:
    """Return the paths that a baseline describes."""
    return {PurePosixPath(line.partition("\t")[0]) for line in baseline.decode(errors="replace").splitlines()}


def drop_from_baseline(paths: Iterable[PurePosixPath]) -> Script:
    """Return a script that removes paths from the drift baseline, for use before a run changes them."""
    others = "NR == FNR { changed[$0]; next } !($1 in changed)"
    return sh(
        t"[ -f {BASELINE} ] || exit 0\n"
        t"{_lines(paths)} | awk -F '\\t' {others} - {BASELINE} >{BASELINE}.new && mv {BASELINE}.new {BASELINE}"
    )


def _lines(paths: Iterable[PurePosixPath]) -> Script:
    return sh(t"printf '%s\\n' {sorted(map(str, paths))}")


@dataclass(frozen=True, slots=True)
class DriftedFiles(CommandFact[Mapping[str, str]]):
    """The managed paths that are "missing", "empty" or "modified" since `kbootstrap up` recorded a baseline, if any."""

    @property
    def command(self) -> Script:
        return sh(t"""\
[ -f {BASELINE} ] || exit 0
cut -f1 {BASELINE} | {_DESCRIBE} | grep -vxFf - {BASELINE} | while IFS='\t' read -r path _; do
  if [ ! -e "$path" ]; then state=missing; elif [ -s "$path" ]; then state=modified; else state=empty; fi
  printf '%s %s\\n' "$state" "$path"
done""")

    def value(self, output: bytes) -> Mapping[str, str]:
        rows = (line.partition(" ") for line in output.decode(errors="replace").splitlines())
        return {path: state for state, _, path in rows}
