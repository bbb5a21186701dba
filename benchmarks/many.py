"""Clusters of many hosts, which are simulated: what kbootstrap itself computes, and how much memory it takes."""

import sys
import time
from collections.abc import Callable
from ipaddress import IPv4Address
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.costs import Costs, apart, seconds_of, tell
from benchmarks.simulated.hosts import simulated
from kbootstrap.model.load import load_inventory

SIZES = (5, 50, 200, 1000)
CONTROL_PLANES = 3
FIRST = IPv4Address("198.18.0.11")
INVENTORY = """\
apiVersion: kbootstrap/v1
cluster: {name: many, kubernetes: 1.36.4, endpoint: {mode: vip, vip: 198.18.255.1}}
network: {hosts: [198.18.0.0/16], pods: 10.128.0.0/13}
groups:
  control: {hosts: ["cp*"], roles: [control-plane]}
  workers: {hosts: ["w*"], roles: [worker]}
hosts:
"""
COMMANDS = {
    "validate": ("validate",),
    "plan": ("plan",),
    "empty up": ("up",),
    "status": ("status",),
    "history": ("history",),
    "restart of kubelets": ("up", "--json"),
}
"""What is measured, in this order."""
CHANGED = {"restart of kubelets": "kubelet: {config: {maxPods: 100}}\n"}
"""What the inventory has for a command and not for those before it."""


def inventory(hosts: int) -> str:
    """Three control-plane hosts, and workers."""
    names = (f"cp{number}" if number < CONTROL_PLANES else f"w{number}" for number in range(hosts))
    return INVENTORY + "".join(f"  {name}: {{address: {FIRST + number}}}\n" for number, name in enumerate(names))


def measure(say: Callable[[str], None]) -> list[Costs]:
    """A cluster of each size."""
    found = []
    for size in SIZES:
        say(f"many: {size} simulated hosts")
        found.append(apart(__name__, size))
    return found


def main(hosts: int) -> None:
    """Runs every command in this process, once."""
    with TemporaryDirectory(prefix="kbootstrap-many-") as folder:
        file = Path(folder, "inventory.yml")
        file.write_text(inventory(hosts))
        seconds = {}
        with simulated(load_inventory(file)):
            for name, command in COMMANDS.items():
                file.write_text(inventory(hosts) + CHANGED.get(name, ""))
                seconds[name] = seconds_of(command, file)
            # Its tests run in other processes.
            seconds["verify, by the clock"] = seconds_of(("verify", "--limit", "worker"), file, clock=time.monotonic)
    tell(hosts, seconds)


if __name__ == "__main__":
    main(int(sys.argv[1]))
