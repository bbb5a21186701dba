"""Wrapper scripts in /usr/local/bin that run kubectl and etcdctl with their credentials already set."""

from collections.abc import Mapping
from pathlib import PurePosixPath

from kbootstrap.components.binaries import LOCAL_BIN
from kbootstrap.render.renderer import render_file
from kbootstrap.steps.file import File


def wrapper(program: PurePosixPath, environment: Mapping[str, str]) -> File:
    """Return the step that writes `/usr/local/bin/NAME`, a script that runs `program` with `environment` set."""
    script = render_file("shell/wrapper.sh.j2", program=program, environment=environment)
    return File(LOCAL_BIN / program.name, script, 0o755)
