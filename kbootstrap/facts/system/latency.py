"""Disk latency of small synchronous writes."""

import re
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

SAMPLES = 50
WRITE_BYTES = 2300
"""About the size of etcd's writes to its log (etcd documentation: fio with --bs=2300)."""

_SECONDS = re.compile(r"copied, ([0-9.e+-]+) s")


@dataclass(frozen=True, slots=True)
class SyncLatency(CommandFact[tuple[float, ...]]):
    """Sorted durations in seconds of synchronous writes where `path` is or would be; empty if writing failed.

    The times come from dd itself, so they exclude process startup. The test file is removed afterward.
    """

    path: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"""\
dir={self.path}
while [ ! -d "$dir" ]; do dir=${{dir%/*}}; dir=${{dir:-/}}; done
file=$(mktemp "$dir/.kbootstrap-latency.XXXXXX") || exit 0
trap 'rm -f "$file"' EXIT
dd if=/dev/zero of="$file" bs={WRITE_BYTES} count={SAMPLES} conv=fsync
n=0
while [ "$n" -lt {SAMPLES} ]; do
  LC_ALL=C dd if=/dev/zero of="$file" bs={WRITE_BYTES} count=1 seek="$n" conv=notrunc oflag=dsync 2>&1
  n=$((n + 1))
done""")

    def value(self, output: bytes) -> tuple[float, ...]:
        return tuple(sorted(float(seconds) for seconds in _SECONDS.findall(output.decode(errors="replace"))))
