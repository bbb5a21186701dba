"""Wrapper scripts in /usr/local/bin that run kubectl and etcdctl with their credentials already set."""

from collections.abc import Mapping
from pathlib import PurePosixPath

from kbootstrap.components.binaries import LOCAL_BIN
from kbootstrap.steps.file import File


def wrapper(program: PurePosixPath, environment: Mapping[str, str]) -> File:
    """Return the step that writes `/usr/local/bin/NAME`, a script that runs `program` with `environment` set."""
    lines = (
        "#!/bin/sh",
        f"# Written by kbootstrap: {program} with this host's defaults."
        " Variables that are already set take precedence.",
        *(f'export {name}="${{{name}:={value}}}"' for name, value in environment.items()),
        f'exec {program} "$@"\n',
    )
    return File(LOCAL_BIN / program.name, "\n".join(lines).encode(), 0o755, may_be_taken=True)
