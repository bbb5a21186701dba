"""Run the inventory's power commands on this machine."""

import re
import shlex
import subprocess
import sys
from collections.abc import Sequence

from kbootstrap.errors import CommandFailed
from kbootstrap.model.cluster import Host

KBOOTSTRAP = (sys.executable, "-P", "-m", "kbootstrap.cli.main")
"""The expansion of `kbootstrap` in a power command: this installation, regardless of PATH."""

_OFF = re.compile(r"(.*(:| is) )?(off|shut off|stopped)", re.IGNORECASE)
_FENCE_AGENT_OFF = (2, "Status: OFF")
"""The exit code and output with which ClusterLabs' fence agents report a host that is off."""


def expand_command(template: str, host: Host) -> tuple[str, ...]:
    """Expand a command template into the argument list for a host. No shell is involved."""
    expanded = (
        word.replace("{host}", host.name).replace("{address}", str(host.address)) for word in shlex.split(template)
    )
    first, *rest = expanded
    return (*(KBOOTSTRAP if first == "kbootstrap" else (first,)), *rest)


def run_power_command(argv: Sequence[str], seconds: float) -> str:
    """Run a power command and return its output. Raises CommandFailed."""
    title, hint = shlex.join(argv), "the commands in the inventory's `power` run on this machine"
    try:
        done = subprocess.run(
            argv, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", timeout=seconds, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CommandFailed(f"the inventory's power command failed: {error}", command=title, hint=hint) from error
    if done.returncode != 0 and (done.returncode, done.stdout.strip()) != _FENCE_AGENT_OFF:
        output = f"{done.stdout}{done.stderr}".strip()
        raise CommandFailed("the inventory's power command failed", command=title, output=output, hint=hint)
    return done.stdout.strip()


def means_off(output: str) -> bool:
    """Whether the output of `power.status` says that the host is off, and not merely on its way there."""
    return bool(_OFF.fullmatch(output))
