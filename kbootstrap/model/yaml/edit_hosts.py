"""Removal of hosts from an inventory file, preserving comments, order and quoting."""

import re
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

from kbootstrap.errors import InvalidInput
from kbootstrap.model.yaml.document import Document, parse_document, read_text
from kbootstrap.model.yaml.edit import read_raw_lines
from kbootstrap.model.yaml.nodes import ListNode, MapNode, Mark, ScalarNode, child


def without_hosts(path: Path, names: Collection[str]) -> str:
    """Return an inventory's text with these hosts removed from `hosts` and from its groups.

    Raises InvalidInput if they are not written on separate lines.
    """
    document = parse_document(read_text(path), path)
    head, lines = read_raw_lines(path)
    return head + _remove_hosts(document, lines, names)


def text_without_hosts(text: str, names: Collection[str]) -> str:
    """Return an inventory's text as it would be read after `without_hosts`, or unchanged if that would fail."""
    try:
        return _remove_hosts(parse_document(text, Path()), text.split("\n"), names) if text and names else text
    except InvalidInput:
        return text


def _remove_hosts(document: Document, lines: list[str], names: Collection[str]) -> str:
    path = document.path
    for mark, name in sorted(_mentions(document, names), key=lambda item: (item[0].line, item[0].column), reverse=True):
        _remove_at(lines, mark, name)
    changed = "\n".join(lines)
    try:
        left = parse_document(changed.replace("\r\n", "\n"), path).value
    except InvalidInput:
        left = {}
    if left != _without(document.value, names):
        raise InvalidInput(f"cannot remove {', '.join(names)} from {path}: the hosts are not on separate lines")
    return changed


def _mentions(document: Document, names: Collection[str]) -> Iterator[tuple[Mark, str]]:
    """Yield the file position and name of each mention of these hosts in an inventory's `hosts` and `groups`."""
    hosts, groups = child(document.root, "hosts"), child(document.root, "groups")
    if isinstance(hosts, MapNode):
        yield from ((mark, name) for name, (mark, _) in hosts.entries.items() if name in names)
    for _, group in groups.entries.values() if isinstance(groups, MapNode) else ():
        listed = child(group, "hosts")
        for item in listed.items if isinstance(listed, ListNode) else ():
            if isinstance(item, ScalarNode) and item.text in names:
                yield item.mark, str(item.text)


def _remove_at(lines: list[str], mark: Mark, name: str) -> None:
    """Delete the host `name` at `mark` from `lines`: its whole entry, or its item and comma in an inline list."""
    number, indent = mark.line - 1, mark.column - 1
    before, rest = lines[number][:indent], lines[number][indent:]
    if not before.strip(" -"):
        del lines[number : _end(lines, number, len(before) - len(before.lstrip(" ")))]
        return
    item = rf"(['\"]?){re.escape(name)}\1"
    after, commas = re.subn(rf"^{item}\s*,\s*", "", rest)
    if not commas:
        before, after = re.sub(r"\s*,\s*$", "", before), re.sub(rf"^{item}", "", rest)
    lines[number] = before + after


def _end(lines: list[str], start: int, indent: int) -> int:
    """Return the index of the line after the YAML entry at `start`; later comments belong to the next entry."""
    end = last = start + 1
    while end < len(lines):
        text = lines[end].strip()
        if text and len(lines[end]) - len(lines[end].lstrip(" ")) <= indent:
            break
        end += 1
        last = end if text else last
    return last


def _without(value: dict[str, Any], names: Collection[str]) -> dict[str, Any]:
    """Return the parsed inventory `value` as it should be once the hosts in `names` are removed."""
    hosts = {name: host for name, host in value["hosts"].items() if name not in names}
    groups = {
        name: {**group, "hosts": [host for host in group["hosts"] if host not in names]}
        if isinstance(group, dict) and isinstance(group.get("hosts"), list)
        else group
        for name, group in (value.get("groups") or {}).items()
    }
    return {**value, "hosts": hosts, **({"groups": groups} if groups else {})}
