"""Shorten the golden files of hosts, so that each distinct rendered file is stored once."""

import difflib
import re
from collections.abc import Mapping


class _Store:
    """The components and steps that earlier hosts have shown."""

    def __init__(self) -> None:
        self._first_host: dict[str, str] = {}
        self._full_versions: dict[str, list[tuple[str, str]]] = {}

    def shorten_component(self, host: str, text: str) -> str:
        """Return a reference to an identical component, or the component with its steps shortened."""
        heading, *steps = _split(text, "=== ")
        return self._reference(host, text) or heading + "".join(self._shorten_step(host, step) for step in steps)

    def _shorten_step(self, host: str, text: str) -> str:
        if reference := self._reference(host, text):
            return reference
        heading, _, body = text.partition("\n")
        versions = self._full_versions.setdefault(heading, [])
        diffs = [f"{heading} (diff from {other})\n{_diff(old, body)}" for other, old in versions]
        shortest = min([text, *diffs], key=len)
        if shortest == text:
            versions.append((host, body))
        return shortest

    def _reference(self, host: str, text: str) -> str | None:
        heading, _, body = text.partition("\n")
        first = self._first_host.setdefault(text, host)
        return f"{heading} (same as {first})\n" if body and first != host else None


def deduplicate(hosts: Mapping[str, str]) -> dict[str, str]:
    """Replace what an earlier host has shown with a reference or a diff. Values are results of `host_text`."""
    store = _Store()
    return {
        host: "".join(store.shorten_component(host, part) for part in _split(text, "##### "))
        for host, text in hosts.items()
    }


def _split(text: str, marker: str) -> list[str]:
    """Split before each line that starts with the marker."""
    return [part for part in re.split(f"^(?={marker})", text, flags=re.MULTILINE) if part]


def _diff(old: str, new: str) -> str:
    """A unified diff without line numbers, which would change with every edit of the template."""
    lines = list(difflib.unified_diff(old.split("\n"), new.split("\n"), n=1, lineterm=""))[2:]
    return "".join("@@\n" if line.startswith("@@") else f"{line}\n" for line in lines)
