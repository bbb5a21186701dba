"""Measure kbootstrap's own CPU time and memory on large simulated clusters."""

import functools
import gc
import sys
import time
from collections.abc import Callable
from ipaddress import IPv4Address
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.costs import Costs, measure_in_subprocess, print_costs, seconds_of
from benchmarks.simulated.hosts import simulated
from kbootstrap.model.load import load_inventory

SIZES = (5, 50, 200, 1000)
CONTROL_PLANES = 3
FIRST = IPv4Address("198.18.0.11")
INVENTORY = """\
apiVersion: kbootstrap/v1
cluster: {name: many, kubernetes: 1.36.8, endpoint: {mode: vip, vip: 198.18.255.1}}
network: {hosts: [198.18.0.0/16], pods: 10.128.0.0/13}
artifacts: {versions: {containerd: 2.3.7}}
groups:
  control: {hosts: ["cp*"], roles: [control-plane]}
  workers: {hosts: ["w*"], roles: [worker]}
hosts:
"""
COMMANDS = {
    "validate": ("validate",),
    "plan": ("plan",),
    "no-op up": ("up",),
    "status": ("status",),
    "history": ("history",),
    "kubelet restart": ("up", "--json"),
}
"""The commands to measure, in order."""
CHANGED = {"kubelet restart": "kubelet: {config: {maxPods: 100}}\n"}
"""The settings that are added to the inventory just before a command."""


def inventory(hosts: int) -> str:
    """Three control-plane hosts, and workers."""
    names = (f"cp{number}" if number < CONTROL_PLANES else f"w{number}" for number in range(hosts))
    return INVENTORY + "".join(f"  {name}: {{address: {FIRST + number}}}\n" for number, name in enumerate(names))


def measure(log: Callable[[str], None]) -> list[Costs]:
    """Measure a cluster of each size."""
    found = []
    for size in SIZES:
        log(f"many: {size} simulated hosts")
        found.append(measure_in_subprocess(__name__, size))
        log(str(found[-1]))
    return found


def main(hosts: int) -> None:
    """Run every command once in this process."""
    with TemporaryDirectory(prefix="kbootstrap-many-") as directory:
        file = Path(directory, "inventory.yml")
        file.write_text(inventory(hosts))
        seconds = {}
        with simulated(load_inventory(file)):
            for name, command in COMMANDS.items():
                file.write_text(inventory(hosts) + CHANGED.get(name, ""))
                _clear_caches()
                seconds[name] = seconds_of(command, file)
            # Its tests run in other processes.
            seconds["verify (wall clock)"] = seconds_of(("verify", "--limit", "worker"), file, clock=time.monotonic)
    print_costs(hosts, seconds)


def _clear_caches() -> None:
    """Make a command parse and compile what it would in a process of its own."""
    cached = type(functools.cache(len))
    for function in (item for item in gc.get_objects() if type(item) is cached):
        function.cache_clear()


if __name__ == "__main__":
    main(int(sys.argv[1]))
