"""Edit `backup.signers` in an inventory's text. All else stays as it is written."""

import json
import re
from collections.abc import Sequence
from pathlib import Path

from kbootstrap.errors import InvalidInput
from kbootstrap.model.yaml.document import parse_document

_ENTRY = re.compile(
    r"""["']?signers["']?\s*:(?:\s*\[[^\]]*\]|(?:[ \t]*(?:#[^\r\n]*)?\r?\n(?: *- +[^\s#]+)?)*(?<=\S))"""
)
"""The key and its list, in flow or block style."""
_SEPARATOR = re.compile(r"\s*,\s*|[ \t]*(?:#[^\r\n]*)?(?:\r?\n|$)")


def signers_entry(signers: Sequence[str]) -> str:
    """Return the line for the section `backup`."""
    return f"signers: [{', '.join(signers)}]"


def with_signers(text: str, signers: Sequence[str]) -> str:
    """Return an inventory's text with these signers, or without the key if there are none.

    Raises InvalidInput if the section `backup` cannot be edited, as when it comes from an anchor.
    """
    document = parse_document(text, Path())
    wanted = document.value
    section = wanted.get("backup")
    if not isinstance(section, dict) or section.get("signers", []) == [*signers]:
        return text
    mark = document.position(("backup", "signers" if "signers" in section else "recipients"), of_key=True)
    start = sum(len(line) + 1 for line in document.lines[: mark.line - 1]) + mark.column - 1
    head, tail = text[:start], text[start:]
    entry = f'"signers": {json.dumps(signers)}' if tail.startswith('"') else signers_entry(signers)
    if not (old := _ENTRY.match(tail)):
        newline = "\r\n" if "\r\n" in text else "\n"
        edits = [f"{head}{entry}{separator}{tail}" for separator in (newline + " " * (mark.column - 1), ", ")]
    elif signers:
        edits = [head + entry + tail[old.end() :]]
    else:
        rest = tail[separator.end() if (separator := _SEPARATOR.match(tail, old.end())) else old.end() :]
        edits = [(head if separator and "," in separator[0] else head.rstrip(" ,")) + rest]
    section.pop("signers", None)
    section |= {"signers": [*signers]} if signers else {}
    if (edited := next((edit for edit in edits if _value(edit) == wanted), None)) is None:
        raise InvalidInput("its section `backup` is not written as plain keys and values")
    return edited


def _value(text: str) -> object:
    try:
        return parse_document(text, Path()).value
    except InvalidInput:
        return None
