"""Run the real tools on rendered files."""

import os
import shutil
import subprocess
from pathlib import Path, PurePosixPath

import pytest


def needs(binary: str) -> pytest.MarkDecorator:
    """Skip the test where a binary is not installed."""
    path = f"{os.environ['PATH']}:/usr/sbin:/sbin"
    missing = shutil.which(binary, path=path) is None
    return pytest.mark.skipif(missing, reason=f"{binary} is not installed")


def run(*command: str) -> str:
    """Run a command that must succeed, and return its output. It gets its own session: keepalived signals its group."""
    environment = {**os.environ, "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=60, check=False, env=environment, start_new_session=True
    )
    output = done.stdout + done.stderr
    assert done.returncode == 0, output
    return output


def place(root: Path, path: PurePosixPath, content: bytes, mode: int = 0o644) -> None:
    """Write a file below `root`."""
    file = root / path.relative_to("/")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)
    file.chmod(mode)
