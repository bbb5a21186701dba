"""Power control for hosts, with a watchdog that restores power even if this process dies."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.drills.power.watchdog import DISARM, READY, SWITCH_SECONDS
from kbootstrap.errors import CommandFailed
from kbootstrap.hosts.power import expand_command, run_power_command
from kbootstrap.model.cluster import Cluster

WATCHDOG = (sys.executable, "-P", "-m", "kbootstrap.drills.power.watchdog")

SCOPE = ("systemd-run", "--scope", "--quiet", "--collect")
"""Runs the watchdog in its own scope, because systemd kills all processes of a service when it stops."""

SYSTEMD = Path("/run/systemd/system")
"""Exists if systemd is running (sd_booted(3))."""

END_SECONDS = 10.0
"""Timeout for the watchdog to exit after its power commands have finished."""


@dataclass(frozen=True, slots=True)
class Power:
    """The power-off and power-on commands of each host, as argument lists."""

    off: Mapping[str, tuple[str, ...]]
    on: Mapping[str, tuple[str, ...]]

    def turn_off(self, hosts: Sequence[str]) -> None:
        """Power the hosts off in parallel. Raises CommandFailed."""
        _run_all([self.off[host] for host in hosts])

    def turn_on(self, hosts: Sequence[str]) -> None:
        """Power the hosts on in parallel. Raises CommandFailed."""
        _run_all([self.on[host] for host in hosts])

    @contextmanager
    def with_watchdog(self, hosts: Sequence[str], seconds: float, log: Path) -> Iterator[None]:
        """Run a watchdog process that powers the hosts on if this process dies or `seconds` elapse."""
        with log.open("ab") as out:
            process = subprocess.Popen(
                watchdog_command(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=out,
                start_new_session=True,
                bufsize=0,
            )
        assert process.stdin is not None and process.stdout is not None  # noqa: S101 - both are pipes
        request = {"commands": [list(self.on[host]) for host in hosts], "seconds": seconds}
        try:
            process.stdin.write(json.dumps(request).encode() + b"\n")
            if process.stdout.readline().strip() != READY.encode():
                raise CommandFailed(
                    "the watchdog that restores power did not start, so no host was powered off",
                    command=" ".join(WATCHDOG),
                )
            yield
            with suppress(BrokenPipeError):  # the watchdog has already timed out
                process.stdin.write(DISARM)
        finally:
            process.stdin.close()
            process.wait(SWITCH_SECONDS + END_SECONDS)
            process.stdout.close()


def watchdog_command() -> tuple[str, ...]:
    """Return the command for the power watchdog, in its own scope if this is a systemd service (systemd.exec(5))."""
    if "INVOCATION_ID" not in os.environ or not SYSTEMD.is_dir():
        return WATCHDOG
    return (*SCOPE, *(() if os.geteuid() == 0 else ("--user",)), *WATCHDOG)


def power_of(cluster: Cluster) -> Power | None:
    """Build each host's power commands from the inventory, or return None if it defines none."""
    settings = cluster.settings.power
    if settings.turn_off is None or settings.turn_on is None:
        return None
    return Power(
        off={host.name: expand_command(settings.turn_off, host) for host in cluster.hosts},
        on={host.name: expand_command(settings.turn_on, host) for host in cluster.hosts},
    )


def _run_all(commands: Sequence[Sequence[str]]) -> None:
    with ThreadPoolExecutor(max_workers=max(1, len(commands))) as pool:
        list(pool.map(lambda argv: run_power_command(argv, SWITCH_SECONDS), commands))
