"""Many things in groups, and a group of hosts in few words."""

from collections.abc import Callable, Iterable
from typing import TypeVar

T = TypeVar("T")
K = TypeVar("K")

MOST_LINES = 20
"""Hosts that have a line each: with all other lines of a healthy cluster's status they fit a screen of 40."""
NAMED = 10
"""Hosts that are named together."""


def grouped(items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """The items of each key, in their order; keys are in the order in which they appear."""
    groups: dict[K, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups


def named(hosts: Iterable[str]) -> str:
    """The first names, and how many more there are."""
    names = list(hosts)
    more = f" and {len(names) - NAMED} more" if len(names) > NAMED else ""
    return ", ".join(names[:NAMED]) + more
