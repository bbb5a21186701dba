"""This machine as a host with a scratch environment."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from kbootstrap.transport.connection import Result
from tests.support.fakes import FakeConnection


class LocalHost(FakeConnection):
    """A host whose commands run in this machine's shell."""

    def run(self, command: str, *, stdin: bytes | None = None, timeout: float = 60, on_line: Any = None) -> Result:
        done = subprocess.run(["sh", "-c", command], input=stdin, capture_output=True, timeout=timeout, check=False)
        return Result("here", command, done.returncode, done.stdout, done.stderr, 0.0)

    def put(self, content: bytes, path: str, *, mode: int = 0o600) -> None:
        Path(path).write_bytes(content)
        Path(path).chmod(mode)

    def put_file(self, source: str, path: str, *, mode: int = 0o644) -> None:
        shutil.copy(source, path)
        Path(path).chmod(mode)

    @contextmanager
    def hold(self, command: str, *, timeout: float = 60) -> Iterator[str]:
        process = subprocess.Popen(["sh", "-c", command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            yield process.stdout.readline().strip()
        finally:
            process.stdin.close()
            process.wait(30)
