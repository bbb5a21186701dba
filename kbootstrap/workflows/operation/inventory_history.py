"""The history of the inventories that were applied to a cluster."""

from collections.abc import Mapping, Sequence
from typing import Any

from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.workflows.operation.run import Run


def history_facts(host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `require_current_inventory` needs from a host."""
    return ()


def inventory_problems(cluster: Cluster, seen: Mapping[str, Facts]) -> list[Problem]:
    """Return a problem if the inventory is older than the cluster."""
    return []


def require_current_inventory(run: Run) -> None:
    """Compare the run's inventory with the history."""
