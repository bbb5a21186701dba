"""Running other programs."""

import subprocess

from kbootstrap.agent.system import Failure

TIMEOUT_SECONDS = 10


def run(*command: str, scale: float, stdin: str = "") -> str:
    """Return a program's output. Raises Failure if it fails, or exceeds its timeout, which `scale` multiplies."""
    try:
        done = subprocess.run(
            command, input=stdin.encode(), capture_output=True, timeout=TIMEOUT_SECONDS * scale, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failure(f"{command[0]}: {error}") from error
    if done.returncode:
        raise Failure(f"{command[0]}: {done.stderr.decode(errors='replace').strip()}")
    return done.stdout.decode(errors="replace")
