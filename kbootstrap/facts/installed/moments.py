"""Restorable moments, by the program with which the hosts prune and report them (templates/backup/moments.awk.j2)."""

import os
import re
import subprocess
from collections.abc import Iterable

from kbootstrap.errors import CommandFailed
from kbootstrap.facts.installed.backups import BackupCopy
from kbootstrap.facts.installed.changes import DAMAGED, Segment, parse_segment
from kbootstrap.render.renderer import render_file

_SECONDS = 300


def moments_program() -> bytes:
    """Return the awk program that defines restorable moments and their retention."""
    return render_file("backup/retention.awk.j2")


def query_moments(
    show: str, copies: Iterable[BackupCopy], segments: Iterable[str], kind: str = "segment", **variables: object
) -> list[list[str]]:
    """Run the program on snapshots and the names of segments, and return its lines as words. Raises CommandFailed."""
    lines = [(int(name.split("-")[2]), f"{'damaged' if name.endswith(DAMAGED) else kind} {name}") for name in segments]
    lines += [(copy.revision, _snapshot_line(copy)) for copy in copies]
    options = [word for name, value in {"show": show, **variables}.items() for word in ("-v", f"{name}={value}")]
    try:
        result = subprocess.run(
            ["awk", *options, moments_program().decode()],
            input="".join(f"{revision} {text}\n" for revision, text in sorted(lines)),
            env={**os.environ, "LC_ALL": "C"}, capture_output=True, text=True, timeout=_SECONDS, check=True,
        )  # fmt: skip
    except (OSError, subprocess.SubprocessError) as error:
        output = getattr(error, "stderr", None) or getattr(error, "strerror", None)
        raise CommandFailed("awk cannot index the backups", output=output, hint="install mawk or gawk") from None
    return [line.split() for line in result.stdout.splitlines()]


def unbroken_chains(segments: Iterable[str], **variables: object) -> list[Segment]:
    """Return the chains among the names of segments, each as one segment, oldest first."""
    names = sorted(query_moments("chains", (), segments, "segment", **variables))
    return [chain for (name,) in names if (chain := parse_segment(name))]


def _snapshot_line(copy: BackupCopy) -> str:
    state = "damaged" if not copy.usable else "doubtful" if copy.doubt else "valid"
    flags = f"{bool(copy.rehearsed and copy.rehearsed.ok):d} {copy.base:d}"
    origin = (
        one if re.fullmatch("[0-9a-f-]+", one) else "-" for one in (copy.cluster_id, copy.cluster_uid, copy.basis)
    )
    return f"snapshot {copy.id} {copy.created:%Y-%m-%dT%H:%M:%SZ} {state} {flags} {' '.join(origin)}"
