"""Shell code from template strings. Whatever runs a script takes a `Script`, so mypy finds text that bypassed `sh`."""

import re
import shlex
from collections.abc import Iterable, Iterator, Set
from enum import Enum, auto
from functools import cache
from string.templatelib import Template, convert
from typing import overload


class Script(str):
    """Code for a POSIX shell. `sh` makes it; the constructor is for text that is known to be code, as from a file."""

    __slots__ = ()

    @overload
    def __add__(self, other: Script, /) -> Script: ...
    @overload
    def __add__(self, other: str, /) -> str: ...
    def __add__(self, other: str, /) -> str:
        """Only two scripts make a script."""
        text = super().__add__(other)
        return Script(text) if isinstance(other, Script) else text


def sh(template: Template) -> Script:
    """Render a template so that the shell takes each value as text, except a `Script`, which is inserted as it is.

    Outside of quotes, a value becomes one word, and a list, tuple, set or iterator one word for each item, even for a
    script. Within quotes, it is escaped for them. Raises ValueError for a value that needs quoting where the shell has
    none, as in a comment or a here-document.
    """
    parts, places = [template.strings[0]], _places(template.strings)
    for field, place, text in zip(template.interpolations, places, template.strings[1:], strict=True):
        match convert(field.value, field.conversion) if field.conversion else field.value:
            case Script() as code if place is not _Place.SINGLE_QUOTES:
                parts += (code, text)
            case str() as value if not field.format_spec:
                parts += (_escape(value, place), text)
            case list() | tuple() | Set() | Iterator() as items:
                parts += (" ".join([_escape(f"{item:{field.format_spec}}", place) for item in items]), text)
            case value:
                parts += (_escape(f"{value:{field.format_spec}}", place), text)
    return Script("".join(parts))


def quote(value: object) -> Script:
    """Return a value as one word, even a script: for `sh -c`, or for a command that a message suggests."""
    return Script(shlex.quote(str(value)))


def heredoc(delimiter: str, text: str) -> Script:
    """Return the redirection that gives a command whole lines of text as its input. It must end its line."""
    if (text and not text.endswith("\n")) or f"\n{delimiter}\n" in f"\n{text}":
        raise ValueError(f"the text of the here-document {delimiter} contains that line, or has no final newline")
    return Script(f"<<'{delimiter}'\n{text}{delimiter}")


def joined(scripts: Iterable[Script], separator: str = "\n") -> Script:
    """Join scripts with a constant, such as ` && `."""
    return Script(separator.join(scripts))


class _Place(Enum):
    WORD = auto()
    SINGLE_QUOTES = auto()
    DOUBLE_QUOTES = auto()
    UNQUOTABLE = auto()
    """A comment, a here-document, arithmetic, backticks or `${…}`, or directly after `$` or a backslash."""


def _escape(text: str, place: _Place) -> str:
    if place is _Place.SINGLE_QUOTES:
        return text.replace("'", "'\\''")
    if place is _Place.WORD:
        return shlex.quote(text)
    if place is _Place.DOUBLE_QUOTES:
        return re.sub(r'[\\"$`]', r"\\\g<0>", text)
    if shlex.quote(text) != text:
        raise ValueError("a value needs quoting at a place in a script where the shell allows none")  # may be a secret
    return text


_FIELD = "\0"
"""Stands for a value while a template is scanned. No script can contain it."""
_MARK = re.compile(r"""[\\$]?\0|\\.|\$\(\(|\$[({]|<<-? *['"]?\w+['"]?|(?<![^\s;])#|[()}'"`\n]""", re.DOTALL)
_CLOSERS = {"'": "'", '"': '"', "`": "`", "#": "\n", "${": "}", "$(": ")", "(": ")", "$((": ")"}
_PLACES = {"'": _Place.SINGLE_QUOTES, '"': _Place.DOUBLE_QUOTES, "$(": _Place.WORD, "(": _Place.WORD}


@cache
def _places(strings: tuple[str, ...]) -> tuple[_Place, ...]:
    """Return the place of each value between these pieces of a template. Each script closes its own quotes."""
    text, position = _FIELD.join(strings), 0
    places: list[_Place] = []
    opened: list[str] = []
    delimiter = ""
    while match := _MARK.search(text, position):
        mark, position, inside = match[0], match.end(), opened[-1] if opened else "("
        if inside in ("'", "#") and len(mark) > 1:  # neither has escapes or substitutions
            position = match.start() + 1
        elif mark.endswith(_FIELD):
            is_quotable = mark == _FIELD and not {"`", "$((", "${"} & set(opened)
            places.append(_PLACES.get(inside, _Place.UNQUOTABLE) if is_quotable else _Place.UNQUOTABLE)
        elif opened and mark == _CLOSERS[inside]:
            if opened.pop() == "#":
                position -= 1  # a here-document may follow the newline
        elif mark in _CLOSERS and _can_open(mark, inside):
            opened += (mark, "(") if mark == "$((" else (mark,)
        elif mark.startswith("<<") and inside in ("(", "$(") and "$((" not in opened:
            delimiter = mark.strip("<-'\" ")
        elif mark == "\n" and delimiter:
            end = re.compile(rf"(^\t*|\0){delimiter}$|\Z", re.MULTILINE).search(text, position)
            body = text[position : end.end() if end else None]
            places += [_Place.UNQUOTABLE] * body.count(_FIELD)
            position, delimiter = position + len(body), ""
    if {"'", '"', "`"} & set(opened):
        raise ValueError(f"a template does not close its quotes: {strings}")
    return tuple(places)


def _can_open(mark: str, inside: str) -> bool:
    if inside == '"':
        return mark[0] in "$`"
    if inside == "${":
        return mark not in ("#", "(")
    return inside not in ("'", "#", "`")
