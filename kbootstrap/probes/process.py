"""Run the prober in a separate process, so that kbootstrap's other work does not distort the timing of requests."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from multiprocessing.connection import wait
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO

from kbootstrap.errors import CommandFailed
from kbootstrap.private import private_dir
from kbootstrap.probes.recording import ProberStats, Recording
from kbootstrap.probes.spec import Spec

COMMAND = (sys.executable, "-P", "-m", "kbootstrap.probes")
"""The prober command. -P keeps the current directory out of the module path, so that it cannot affect imports."""

START_SECONDS = 20.0
"""Startup timeout. A prober starts in 0.1 s, but may take longer on a busy machine."""

END_SECONDS = 5.0
"""Shutdown timeout, in addition to the timeout of the last requests."""

SAMPLES = "samples.jsonl"


@contextmanager
def probing(spec: Spec, recording: Recording, directory: Path | None = None) -> Iterator[None]:
    """Run the process that sends the probes during the `with` block; afterward `recording` is complete.

    Sets `spec.samples`, the samples file, which is kept if `directory` is given. Raises CommandFailed if the process
    does not start; an early exit is reported in the recording's statistics. It exits with its parent, as stdin closes.
    """
    with private_dir() if directory is None else nullcontext(directory) as target, TemporaryFile() as stderr:
        target.mkdir(parents=True, exist_ok=True)
        file = target / SAMPLES
        process = subprocess.Popen(
            COMMAND,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            bufsize=0,
            start_new_session=True,  # Ctrl-C must not reach the prober: this process stops it
        )
        try:
            _start(process, replace(spec, samples=str(file)), stderr)
            recording.begin(file, spec.limit, partial(_send_limit, process))
            try:
                yield
            finally:
                recording.stop()
                recording.finish(_stop_prober(process, spec.timeout + END_SECONDS, stderr))
        finally:
            process.kill()
            process.wait()


def _start(process: subprocess.Popen[bytes], spec: Spec, stderr: IO[bytes]) -> None:
    """Send the prober process its configuration, and wait until it is ready. Raises CommandFailed."""
    assert process.stdin is not None and process.stdout is not None  # noqa: S101 - both are pipes
    with suppress(BrokenPipeError):  # it has exited: its stderr, read below, gives the reason
        process.stdin.write(spec.to_json().encode() + b"\n")
    readable = wait([process.stdout.fileno()], START_SECONDS)  # select() fails with a thousand open connections
    if not (readable and process.stdout.readline()):
        raise CommandFailed(
            "the local process that sends the probe requests did not start",
            command=" ".join(COMMAND),
            output=_stderr_tail(stderr),
        )


def _send_limit(process: subprocess.Popen[bytes], limit: float) -> None:
    assert process.stdin is not None  # noqa: S101 - it is a pipe
    with suppress(BrokenPipeError):  # the prober has died, which is reported when it is stopped
        process.stdin.write(f"{limit}\n".encode())


def _stop_prober(process: subprocess.Popen[bytes], timeout: float, stderr: IO[bytes]) -> ProberStats:
    """Stop the prober and return its statistics."""
    ended_early = process.poll() is not None
    try:
        out, _ = process.communicate(timeout=timeout)  # closes its stdin
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
        return ProberStats(problem=f"the prober did not exit within {timeout:.0f} s and was killed")
    if process.returncode != 0 or ended_early:
        return ProberStats(problem=f"the prober exited early ({process.returncode}): {_stderr_tail(stderr)}")
    return ProberStats(**json.loads(out.splitlines()[-1]))


def _stderr_tail(stderr: IO[bytes]) -> str:
    stderr.seek(0)
    return stderr.read().decode(errors="replace").strip()[-2000:]
