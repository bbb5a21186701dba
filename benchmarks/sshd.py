"""Measure the cost of commands over real connections, to lab hosts that run only sshd."""

import sys
from collections.abc import Callable
from pathlib import Path

from benchmarks.costs import Costs, measure_in_subprocess, print_costs, seconds_of
from benchmarks.testbed import temporary_testbed
from kbootstrap.cli.arguments.registration import CHANGES_PENDING
from kbootstrap.errors import CheckFailed
from kbootstrap.model.load import load_inventory

SIZES = (5, 50, 200)
COMMANDS = {
    "validate": (("validate",), 0),
    "plan": (("plan", "--json"), CHANGES_PENDING),
    "status": (("status",), CheckFailed.exit_code),
    "rollout": (("playbook", "run", str(Path(__file__).with_name("rollout.yml"))), 0),
    "history": (("history",), 0),
}
"""The commands to measure, in order, with their exit codes on hosts without a cluster."""


def measure(log: Callable[[str], None]) -> list[Costs]:
    """Measure a lab of each size."""
    found = []
    for size in SIZES:
        log(f"sshd: {size} bare hosts")
        with temporary_testbed("bench-sshd", "198.18.63.0/24", workers=size - 3) as testbed:
            found.append(measure_in_subprocess(__name__, testbed.inventory))
    return found


def main(inventory: Path) -> None:
    """Run every command once in this process."""
    seconds = {name: seconds_of(command, inventory, code) for name, (command, code) in COMMANDS.items()}
    print_costs(len(load_inventory(inventory).hosts), seconds)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
