"""The content of configuration files: merging with the inventory's overrides and YAML output."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

import yaml

from kbootstrap.model.objects.manifests import resolve_scalar

HEADER = "# Written by kbootstrap; changes here are overwritten.\n"


def deep_merge(base: Mapping[str, Any], over: Mapping[str, Any]) -> dict[str, Any]:
    """Merge `over` into `base`. Maps are merged recursively; other values are replaced."""
    result = dict(base)
    for key, value in over.items():
        below = result.get(key)
        result[key] = deep_merge(below, value) if isinstance(below, Mapping) and isinstance(value, Mapping) else value
    return result


def yaml_file(*values: Mapping[str, Any]) -> bytes:
    """Serialize the values as YAML, one document each, preserving key order."""
    return _dump(_Documents(repr(values), values))


@dataclass(frozen=True, slots=True)
class _Documents:
    """A cache key that compares values by their repr: True equals 1 in Python, but not in a file."""

    text_form: str
    values: tuple[Mapping[str, Any], ...] = field(compare=False)


class _Dumper(yaml.SafeDumper):
    """A dumper that also quotes strings that only Go's YAML parses as a number or a boolean, such as 1e3 and y."""

    def represent_text(self, text: str) -> yaml.ScalarNode:
        return self.represent_scalar("tag:yaml.org,2002:str", text, None if resolve_scalar(text) == text else "'")


_Dumper.add_representer(str, _Dumper.represent_text)


@lru_cache(maxsize=64)
def _dump(documents: _Documents) -> bytes:
    """Serialize with a cache: most hosts have the same files, and this is the slowest part of a host's plan."""
    return (HEADER + yaml.dump_all(map(dict, documents.values), Dumper=_Dumper, sort_keys=False)).encode()
