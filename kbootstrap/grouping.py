"""Helpers to group items and abbreviate host lists."""

from collections.abc import Callable, Iterable

MOST_LINES = 20
"""Maximum hosts shown one per line, so that a healthy cluster's status fits on a 40-line screen."""
NAMED = 10
"""Maximum host names in one list."""


def grouped[T, K](items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """Group items by key, preserving the order of both items and keys."""
    groups: dict[K, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups


def named(hosts: Iterable[str]) -> str:
    """Join the first `NAMED` host names and count the rest."""
    names = list(hosts)
    more = f" and {len(names) - NAMED} more" if len(names) > NAMED else ""
    return ", ".join(names[:NAMED]) + more
