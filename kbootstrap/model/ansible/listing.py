"""The output of `ansible-inventory --list`: groups, and all variables of each host."""

import json
from dataclasses import dataclass
from typing import Any

from pydantic import BaseModel, ConfigDict, ValidationError

ALL = "all"


class Group(BaseModel):
    """An Ansible group's hosts and child groups. Group variables (from `ansible-inventory --export`) are rejected."""

    model_config = ConfigDict(extra="forbid")

    hosts: tuple[str, ...] = ()
    children: tuple[str, ...] = ()


class _Meta(BaseModel):
    hostvars: dict[str, dict[str, Any]]


@dataclass(frozen=True, slots=True)
class Listing:
    """A parsed Ansible inventory: its groups by name, and the variables of each host."""

    groups: dict[str, Group]
    variables: dict[str, dict[str, Any]]

    def hosts_of(self, *names: str) -> list[str]:
        """Return the hosts of these groups and of their child groups."""
        hosts: dict[str, None] = {}
        waiting, visited = [*reversed(names)], set()
        while waiting:
            name = waiting.pop()
            if name in self.groups and name not in visited:
                visited.add(name)
                hosts |= dict.fromkeys(self.groups[name].hosts)
                waiting += reversed(self.groups[name].children)
        return list(hosts)

    def hosts(self) -> list[str]:
        """Return all hosts, in group order."""
        return list(dict.fromkeys((*self.hosts_of(ALL, *self.groups), *self.variables)))


def is_listing(text: str) -> bool:
    """Whether the text is `ansible-inventory` output, rather than an inventory in JSON format."""
    return text.lstrip().startswith("{") and '"_meta"' in text


def parse_listing(text: str) -> Listing:
    """Parse the output of `ansible-inventory --list`. Raises ValueError for anything else."""
    try:
        value = json.loads(text)
        meta = _Meta.model_validate(value.pop("_meta"))
        groups = {name: Group.model_validate(group) for name, group in value.items()}
    except (ValueError, RecursionError, AttributeError, KeyError) as error:
        where = " (without --export)" if isinstance(error, ValidationError) else ""
        raise ValueError(f"this is not what `ansible-inventory --list` prints{where}") from None
    return Listing(groups, meta.hostvars)
