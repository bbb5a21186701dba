"""A host's Ansible variables, and notes about those that cannot be imported."""

import json
import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from kbootstrap.errors import Problem
from kbootstrap.model.ansible.commands import VAULT
from kbootstrap.model.ansible.listing import Listing

_REFERENCE = re.compile(r"\{\{\s*(\w+)\s*\}\}")
_IGNORED = ("ansible_python_interpreter", "ansible_ssh_pipelining", "etcd_member_name")
_MAX_DEPTH = 8
"""The maximum depth of variable references; anything deeper is treated as a cycle."""
_UNREADABLE = {"{{": "a template", "{%": "a template", VAULT: "encrypted", "$REDACTED$": "hidden by Ansible"}
"""Markers of values that Ansible's output leaves unresolved, with the reason."""


@dataclass(slots=True)
class Notes:
    """Notes for the user about an Ansible import, each counted once per affected host."""

    unread: Counter[str] = field(default_factory=Counter)
    """Inputs that could not be read, which may explain why something seems to be missing."""
    urgent: Counter[str] = field(default_factory=Counter)
    """Items to fix or review before the inventory is used."""
    others: Counter[str] = field(default_factory=Counter)

    def lines(self) -> list[str]:
        """Return one line per note, with the number of hosts if there are several."""
        counted = (*self.unread.items(), *self.urgent.items(), *self.others.items())
        return [f"{text} ({count} hosts)" if count > 1 else text for text, count in counted]


class Variables:
    """A host's Ansible variables. `taken` collects the names looked up, so that unused ones can be reported."""

    def __init__(self, values: Mapping[str, object], notes: Notes, taken: set[str]) -> None:
        self._values = values
        self._notes = notes
        self._taken = taken

    def take(self, *names: str) -> object:
        """Return the first non-empty value among the named variables, or None, and mark them all as used."""
        values = [self._readable(name) for name in names if self.has(name)]
        return next((value for value in values if value not in (None, "")), None)

    def text(self, *names: str) -> str:
        """Return the first non-empty value among these variables as a string."""
        return as_text(self.take(*names))

    def has(self, *names: str) -> bool:
        """Whether any of these variables is set, regardless of its value."""
        self._taken.update(names)
        return any(name in self._values for name in names)

    def without_groups(self, *names: str) -> list[str]:
        """Return `names` without the variables whose value refers to a group, as in `hostvars[groups['a'][0]]`."""
        self._taken.update(names)
        return [name for name in names if "groups[" not in as_text(self._values.get(name))]

    def _readable(self, name: str) -> object:
        value = self._resolved(self._values[name])
        shown = json.dumps(value)
        why = next((why for mark, why in _UNREADABLE.items() if mark in shown), None)
        if why is None:
            return value
        self._notes.unread[f"the variable {name} is {why}: not imported, add its value yourself"] += 1
        return None

    def _resolved(self, value: object, depth: int = 0) -> object:
        """Substitute plain variable references. Other template features are not evaluated."""
        if depth > _MAX_DEPTH:
            return value
        if isinstance(value, list):
            return [self._resolved(item, depth + 1) for item in value]
        if isinstance(value, dict):
            return {key: self._resolved(item, depth + 1) for key, item in value.items()}
        if not isinstance(value, str) or "{{" not in value:
            return value
        whole = _REFERENCE.fullmatch(value.strip())
        if whole and whole[1] in self._values:
            return self._resolved(self._values[whole[1]], depth + 1)
        text = _REFERENCE.sub(lambda match: as_text(self._values.get(match[1], match[0])), value)
        return text if text == value else self._resolved(text, depth + 1)


@dataclass(slots=True)
class ImportState:
    """The state shared by all steps of an Ansible import: the parsed inventory, and the notes and problems so far."""

    listing: Listing
    notes: Notes
    problems: list[Problem] = field(default_factory=list)
    _taken: set[str] = field(default_factory=lambda: set(_IGNORED))

    def variables(self, *hosts: str) -> Variables:
        """Return the variables of the hosts; the first host that sets a variable wins."""
        values: dict[str, object] = {"inventory_hostname": hosts[0]}
        for host in reversed(hosts):
            values |= self.listing.variables.get(host, {})
        return Variables(values, self.notes, self._taken)

    def note_unused_variables(self, *hosts: str) -> None:
        """Add a note that lists the Ansible variables of these hosts that the import did not use."""
        names = sorted({name for host in hosts for name in self.listing.variables.get(host, {})} - self._taken)
        if names:
            subject = f"variable {names[0]} is" if len(names) == 1 else f"variables {', '.join(names)} are"
            self.notes.others[f"the {subject} not imported"] += 1


def as_text(value: object) -> str:
    """Return a variable's value as text: a string unchanged, None as "", anything else as JSON."""
    if value is None:
        return ""
    return value if isinstance(value, str) else json.dumps(value)
