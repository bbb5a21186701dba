"""JSON as the events of a YAML parser.

YAML parsers refuse or misread some JSON: surrogate pairs, raw control characters, several documents without `---`.
kubectl therefore tries JSON first, and so does the manifest reader.
"""

import json
import re
from collections.abc import Iterator
from typing import NoReturn

import yaml

_SPACE = re.compile(r"[ \t\r\n]*")
_TOKEN = re.compile(r'"(?:[^"\\]++|\\.)*+"|[{}\[\]\n]|[^\s,:{}\[\]"]+')
_LONE_SURROGATE = re.compile("[\ud800-\udfff]")


def is_json(text: str) -> bool:
    """Whether `text` is one or more JSON documents, of which the first is an object."""
    if not text.lstrip().startswith("{"):
        return False
    decoder = json.JSONDecoder(parse_constant=_refuse, parse_int=str, object_pairs_hook=lambda _: None)
    position = 0
    try:
        while (space := _SPACE.match(text, position)) and space.end() < len(text):
            _, position = decoder.raw_decode(text, space.end())
    except ValueError, RecursionError:
        return False
    return True


def json_events(text: str) -> Iterator[yaml.Event]:
    """Yield YAML events, with their positions, for a text that satisfies `is_json`."""
    line = line_start = 0
    for match in _TOKEN.finditer(text):
        lexeme = match[0]
        mark = yaml.Mark("", match.start(), line, match.start() - line_start, None, 0)
        if lexeme == "\n":
            line, line_start = line + 1, match.end()
        elif lexeme in ("{", "["):
            start = yaml.MappingStartEvent if lexeme == "{" else yaml.SequenceStartEvent
            yield start(None, None, implicit=True, start_mark=mark)
        elif lexeme in ("}", "]"):
            yield yaml.CollectionEndEvent()
        elif lexeme.startswith('"'):
            value = _LONE_SURROGATE.sub("\ufffd", json.loads(lexeme))
            yield yaml.ScalarEvent(None, None, (False, True), value, mark, style='"')
        else:
            yield yaml.ScalarEvent(None, None, (True, False), lexeme, mark)


def _refuse(constant: str) -> NoReturn:
    """Reject NaN and Infinity, which only Python accepts as JSON."""
    raise ValueError(constant)
