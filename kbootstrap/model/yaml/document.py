"""An inventory file: read within size limits, with the source position of every value."""

import codecs
import re
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.masking.names import mentions_secret
from kbootstrap.masking.text import mask
from kbootstrap.model.local_files import MAX_BYTES, read_file
from kbootstrap.model.yaml.nodes import ListNode, Malformed, MapNode, Mark, Node, parse, plain_value

EXCERPT_WIDTH = 100
"""Characters of a line shown in an error."""

_UNICODE_SPACES = re.compile("[\u00a0\u2000-\u200b\u202f\u3000]")
_MISSING_HINT = "specify it with -i, or create one with kbootstrap init"
BYTE_ORDER_MARK = "\ufeff"

Location = Sequence[str | int]
"""The keys and indices that lead to a value, e.g. ("hosts", "cp1", "address")."""

_CONTEXT_LINES = 5
"""How far above a line the name of its secret may be."""


@dataclass(frozen=True, slots=True)
class Document:
    """The content of a YAML file, with source positions. Its root is a mapping."""

    path: Path
    lines: tuple[str, ...]
    root: MapNode

    @property
    def value(self) -> dict[str, object]:
        """The content as dictionaries, lists and strings."""
        return {str(key): plain_value(node) for key, (_, node) in self.root.entries.items()}

    def position(self, location: Location, *, of_key: bool = False) -> Mark:
        """Return the position of `location`, or of its nearest existing ancestor.

        For a scalar this is where the value begins. For a mapping or list, or with `of_key`, it is the key's position.
        """
        node: Node = self.root
        mark = Mark(1, 1)
        for step in location:
            if isinstance(node, MapNode) and step in node.entries:
                mark, node = node.entries[str(step)]
            elif isinstance(node, ListNode) and isinstance(step, int) and step < len(node.items):
                node = node.items[step]
                mark = node.mark
            else:
                break
        return mark if of_key or isinstance(node, MapNode | ListNode) else node.mark

    def problem(self, location: Location, message: str, hint: str | None = None, *, of_key: bool = False) -> Problem:
        """Create a Problem at the file position of `location`, with the source line unless it may hold a secret."""
        mark = self.position(location, of_key=of_key)
        text = f"{'.'.join(str(step) for step in location)}: {message}" if location else message
        problem = Problem(text, str(self.path), mark.line, mark.column, hint)
        return problem if is_secret(location) else with_excerpt(problem, self.lines)


def is_secret(location: Location) -> bool:
    """Whether the value at `location` may be a secret that was put in the file by mistake."""
    return any(step in ("options", "content") or mentions_secret(str(step)) for step in location)


def with_excerpt(problem: Problem, lines: Sequence[str]) -> Problem:
    """Add the source line to a problem, unless the line appears to contain a secret."""
    if problem.line is None or not 1 <= problem.line <= len(lines):
        return problem
    *above, written = lines[max(0, problem.line - _CONTEXT_LINES) : problem.line]
    masked = mask("\n".join((*above, written))).rpartition("\n")[2]
    if masked != written or mentions_secret(written) or "options" in written:
        return problem
    column = problem.column or 1
    line = "".join(char if char.isprintable() else " " for char in written.rstrip())
    begin = max(0, min(column - EXCERPT_WIDTH // 2, len(line) - EXCERPT_WIDTH))
    excerpt = f"{line[begin : begin + EXCERPT_WIDTH]}\n{' ' * (column - 1 - begin)}^"
    return replace(problem, excerpt=excerpt)


def read_document(path: Path) -> Document:
    """Read a YAML file. Raises InvalidInput if it is unreadable, is not YAML or does not hold a mapping."""
    return parse_document(read_text(path), path)


def parse_document(text: str, path: Path, *, any_tag: bool = False) -> Document:
    """Parse `text` as the content of `path`, ignoring tags if `any_tag` is set. Raises InvalidInput."""
    lines = tuple(text.split("\n"))
    try:
        root = parse(text, str(path), any_tag=any_tag)
    except Malformed as error:
        problems = [with_syntax_hint(problem, lines) for problem in error.problems]
        raise InvalidInput(f"{path} cannot be read", problems) from None
    if root is None:
        raise _unreadable(path, "the file is empty", "kbootstrap init writes an inventory to start from")
    if not isinstance(root, MapNode):
        problem = Problem("the file must hold `key: value` lines", str(path), root.mark.line, root.mark.column)
        raise InvalidInput(f"{path} cannot be read", [problem])
    return Document(path, lines, root)


def with_syntax_hint(problem: Problem, lines: Sequence[str]) -> Problem:
    """Add the source line to a problem. If text from a web page is the likely cause, point at that instead."""
    numbered = [*enumerate(lines[: problem.line or 1], 1)]
    nearby = [(number, line) for number, line in numbered if line.strip(" ")[:1] not in ("", "#")][-2:]
    for number, line in nearby:
        if blank := _UNICODE_SPACES.search(line):
            message = f"YAML syntax: unexpected character U+{ord(blank[0]):04X}"
            hint = unicode_space_hint(number, line)
            return with_excerpt(replace(problem, message=message, line=number, column=blank.end(), hint=hint), lines)
    is_fenced = any(line.startswith("```") for _, line in nearby)
    return with_excerpt(replace(problem, hint="remove the lines with ```" if is_fenced else problem.hint), lines)


def unicode_space_hint(number: int, line: str) -> str | None:
    """Return a hint if the line contains a Unicode space other than the normal one; `number` is its line number."""
    blank = _UNICODE_SPACES.search(line)
    if blank is None:
        return None
    name = unicodedata.name(blank[0]).lower()
    return f"line {number}, column {blank.start() + 1}: a {name}, as on web pages; type a normal space there"


def read_text(path: Path, *, at_most: int = MAX_BYTES, if_missing: str = _MISSING_HINT) -> str:
    """Read a user's text file of up to `at_most` bytes. Raises InvalidInput for anything else."""
    try:
        raw = read_file(path, at_most)
    except FileNotFoundError:
        raise _unreadable(path, "there is no such file", if_missing) from None
    except PermissionError:
        raise _unreadable(path, "permission denied", f"check its mode and owner: ls -l {path}") from None
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else str(error)
        raise _unreadable(path, f"{reason}") from None
    try:
        text = raw.decode(encoding_of(raw)).removeprefix(BYTE_ORDER_MARK)
    except UnicodeDecodeError as error:
        if b"\0" not in raw:
            line = raw.count(b"\n", 0, error.start) + 1
            raise _unreadable(path, f"line {line} is not UTF-8", "save it as UTF-8") from None
        text = "\0"
    if "\0" in text:
        raise _unreadable(path, "it is a binary file", "inventories are text in UTF-8")
    return text.replace("\r\n", "\n")


def encoding_of(raw: bytes) -> str:
    """Return a file's encoding: UTF-16 if it has that byte-order mark (Windows writes it), otherwise UTF-8."""
    return {codecs.BOM_UTF16_LE: "utf-16-le", codecs.BOM_UTF16_BE: "utf-16-be"}.get(raw[:2], "utf-8")


def _unreadable(path: Path, reason: str, hint: str | None = None) -> InvalidInput:
    return InvalidInput(f"{path} cannot be read", [Problem(reason, str(path), hint=hint)], hint=hint)
