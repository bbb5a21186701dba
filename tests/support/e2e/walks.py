"""Seeded walks over changes of an inventory."""

import os
import random
from typing import Any

SEED = os.environ.get("SEED") or "1"
STEPS = int(os.environ.get("STEPS") or 15)
REFUSED = (3, 4, 5)
"""The exit codes for an invalid inventory, unreachable hosts, and a refused change."""
Inventory = dict[str, Any]


def value(inventory: Inventory, path: str) -> Any:
    found: Any = inventory
    for key in path.split("."):
        found = found.get(key) if isinstance(found, dict) else None
    return found


def change(inventory: Inventory, path: str, new: object) -> str:
    """Set a key in the inventory, and return a description of the change."""
    *sections, last = path.split(".")
    section, was = inventory, value(inventory, path)
    for key in sections:
        section = section.setdefault(key, {})
    section.pop(last, None)
    if new is not None:
        section[last] = new
    return f"{path}: {was} -> {new}"


def reorder(inventory: Inventory, choose: random.Random) -> str:
    hosts = list(inventory["hosts"].items())
    choose.shuffle(hosts)
    inventory["hosts"] = dict(hosts)
    return f"hosts: {', '.join(inventory['hosts'])}"


def leave_out(inventory: Inventory, choose: random.Random) -> str:
    name = choose.choice(sorted(inventory["hosts"]))
    del inventory["hosts"][name]
    return f"hosts: without {name}"
