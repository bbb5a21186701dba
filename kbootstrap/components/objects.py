"""Configuration that is data: merged with the inventory's, written as YAML."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

import yaml

from kbootstrap.model.manifests import resolved

HEADER = "# Written by kbootstrap; changes here are overwritten.\n"


def merged(base: Mapping[str, Any], over: Mapping[str, Any]) -> dict[str, Any]:
    """`base` with what `over` says; maps are merged, anything else is replaced."""
    result = dict(base)
    for key, value in over.items():
        below = result.get(key)
        result[key] = merged(below, value) if isinstance(below, Mapping) and isinstance(value, Mapping) else value
    return result


def yaml_file(*values: Mapping[str, Any]) -> bytes:
    """The values as a YAML file, a document each, in their own order."""
    return _written(_Documents(repr(values), values))


@dataclass(frozen=True, slots=True)
class _Documents:
    """Values that are equal when they look equal: True is no 1 in a file."""

    look: str
    values: tuple[Mapping[str, Any], ...] = field(compare=False)


class _Dumper(yaml.SafeDumper):
    """Also quotes the strings that only Go's YAML takes for a number or a boolean, such as 1e3 and y."""

    def represent_text(self, text: str) -> yaml.ScalarNode:
        return self.represent_scalar("tag:yaml.org,2002:str", text, None if resolved(text) == text else "'")


_Dumper.add_representer(str, _Dumper.represent_text)


@lru_cache(maxsize=64)
def _written(documents: _Documents) -> bytes:
    """Most hosts have the same files, and to write one takes longer than anything else of a host's plan."""
    return (HEADER + yaml.dump_all(map(dict, documents.values), Dumper=_Dumper, sort_keys=False)).encode()
