"""The history of the inventories that were applied to a cluster."""

from collections.abc import Sequence
from typing import Any

from kbootstrap.facts.fact import Fact
from kbootstrap.model.cluster import Host
from kbootstrap.workflows.operation.run import Run


def history_facts(host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `require_current_inventory` needs from a host."""
    return ()


def require_current_inventory(run: Run) -> None:
    """Compare the run's inventory with the history."""
