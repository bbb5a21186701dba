"""The CPU time of this machine, and of systemd units on its hosts."""

import os
from pathlib import Path


def machine_cpu_seconds() -> float:
    """The CPU time that this machine has used since its boot."""
    user, nice, system, _idle, _iowait, irq, softirq = map(int, Path("/proc/stat").read_text("ascii").split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def cpu_command(*units: str) -> str:
    """Return a command that prints the CPU seconds of the units' processes and finished children (proc_pid_stat(5)).

    It fails if none runs. With cgroup v1, systemd does not account for a unit's CPU time by default.
    """
    pids = f"ps -e --format=pid=,unit:64= | grep -wE '{'|'.join(units)}' | awk '{{ print $1 }}'"
    total = "'{ sum += $14 + $15 + $16 + $17 } END { if (!NR) exit 1; print sum / ticks }'"
    return f'for pid in $({pids}); do cat "/proc/$pid/stat"; done | awk -v ticks=$(getconf CLK_TCK) {total}'
