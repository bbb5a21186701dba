"""With `SEED`, only some of the tests that are marked as variants of each other run. Without it, all do."""

import random
from collections import defaultdict
from collections.abc import Sequence

import pytest


def not_drawn(items: Sequence[pytest.Item], seed: str) -> list[pytest.Item]:
    """Return the variants to leave out. A module gets the same ones alone as in its journey."""
    groups: dict[tuple[str, str, int], list[pytest.Item]] = defaultdict(list)
    for item in items:
        if mark := item.get_closest_marker("variant"):
            groups[item.path.name, mark.args[0], mark.kwargs.get("draw", 1)].append(item)
    return [
        item
        for (module, group, draw), variants in groups.items()
        for item in random.Random(f"{seed}/{module}/{group}").sample(variants, len(variants))[draw:]
    ]
