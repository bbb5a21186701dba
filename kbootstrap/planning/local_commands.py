"""Find helper binaries for this machine, and run them."""

import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.errors import ArtifactError, CommandFailed
from kbootstrap.events import Note, Sink
from kbootstrap.masking.text import mask
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.artifacts import fetch_local_binaries

TIMEOUT = 120
"""The timeout in seconds for a helper binary, which may need to download something."""


def local_binary(cluster: Cluster, ref: ArtifactRef, emit: Sink) -> Path:
    """Return a binary for this machine: the pinned one or, if that is unavailable, the user's own in PATH.

    Raises ArtifactError if there is neither.
    """
    try:
        path = fetch_local_binaries(cluster, [ref], emit)[ref]
        if not os.access(path, os.X_OK):
            raise ArtifactError(f"{path} cannot be executed", hint="keep XDG_CACHE_HOME off a noexec mount")
    except ArtifactError as error:
        own = shutil.which(ref.name)
        if own is None:
            error.hint = "; or ".join(filter(None, (error.hint, f"install {ref.name} on this machine")))
            raise
        emit(Note(f"{error.message}; using {own} instead", level="warning"))
        return Path(own)
    return path


def run_local(
    name: str, command: Sequence[str], *, environment: Mapping[str, str] | None = None, hint: str | None = None
) -> str:
    """Run a command and return its standard output. `name` identifies it in messages.

    Raises CommandFailed with its error output if it fails.
    """
    try:
        result = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT, check=False, env=environment
        )
    except subprocess.TimeoutExpired:
        raise CommandFailed(f"`{name}` took longer than {TIMEOUT} s", hint=hint) from None
    except OSError as error:
        raise CommandFailed(f"`{name}` does not run on this machine: {error.strerror}", command=command[0]) from error
    if result.returncode != 0:
        stderr = mask(result.stderr.decode(errors="replace").strip())
        raise CommandFailed(f"`{name}` failed: {stderr.removeprefix('error: ').removeprefix('Error: ')}", hint=hint)
    return result.stdout.decode(errors="replace")
