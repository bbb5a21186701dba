"""Configurations as flat keys and values, so that two can be compared without knowing their settings."""

import json
from collections.abc import Iterator, Mapping

ABSENT = "(unset)"


def flatten(prefix: str, value: object, separator: str = " ") -> Iterator[tuple[str, str]]:
    """Yield the leaves of nested mappings, and of lists whose items have names. Empty ones are left out."""
    if isinstance(value, list) and value and all(isinstance(item, dict) and "name" in item for item in value):
        value = {item["name"]: item for item in value}
    if isinstance(value, Mapping):
        for key, inner in value.items():
            yield from flatten(f"{prefix}{separator}{key}", inner, ".")
    elif value not in (None, "", []):
        yield prefix, value if isinstance(value, str) else json.dumps(value, sort_keys=True, default=str)


def flatten_containerd(config: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Flatten containerd's configuration, with short names for its plugins."""
    return ((key.replace("plugins.io.containerd.", ""), value) for key, value in flatten("containerd", config))


def differences(first: Mapping[str, str], second: Mapping[str, str]) -> dict[str, tuple[str, str]]:
    """Return both values of each key that differs."""
    pairs = {key: (first.get(key, ABSENT), second.get(key, ABSENT)) for key in sorted({*first, *second})}
    return {key: pair for key, pair in pairs.items() if pair[0] != pair[1]}
