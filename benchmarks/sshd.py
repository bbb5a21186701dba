"""Many hosts of the lab that run nothing but sshd: what commands cost kbootstrap with real connections."""

import sys
from collections.abc import Callable
from pathlib import Path

from benchmarks.bed import made_bed
from benchmarks.costs import Costs, apart, seconds_of, tell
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
"""What is measured, in this order, and how it ends on hosts without a cluster."""


def measure(say: Callable[[str], None]) -> list[Costs]:
    """A lab of each size."""
    found = []
    for size in SIZES:
        say(f"sshd: {size} bare hosts")
        with made_bed("bench-sshd", "198.18.63.0/24", workers=size - 3) as bed:
            found.append(apart(__name__, bed.inventory))
    return found


def main(inventory: Path) -> None:
    """Runs every command in this process, once."""
    seconds = {name: seconds_of(command, inventory, code) for name, (command, code) in COMMANDS.items()}
    tell(len(load_inventory(inventory).hosts), seconds)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
