"""Every inventory key that a message suggests exists at the suggested location."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

import kbootstrap
from kbootstrap.model.reference.schema import paths_of, schema_at

SOURCES = Path(kbootstrap.__file__).parent
OTHERS = {"transport", "evictionHard", "global", "is"}
"""First words of snippets that belong in other files than inventories, or that are sentences."""
_MAPPING = re.compile(r"\b([a-z]\w*): (?=\{)")


def texts(source: str) -> Iterator[str]:
    """Yield every string in Python source, with `value` in place of each interpolation."""
    tree = ast.parse(source)
    inside = {id(part) for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for part in node.values}
    calls = (node for node in ast.walk(tree) if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "Advice")
    advice = {id(part) for call in calls for part in ast.walk(call.args[0])}  # there, `{}` stands for a command
    for node in ast.walk(tree):
        if isinstance(node, ast.JoinedStr):
            text = "".join(str(part.value) if isinstance(part, ast.Constant) else "value" for part in node.values)
            yield text.replace("{}", "value") if id(node) in advice else text
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in inside:
            plain = re.sub(r"\{[\w.]*\}", "value", node.value)
            yield plain.replace("{{", "{").replace("}}", "}") if "{{" in plain else plain


def mappings(text: str) -> Iterator[str]:
    """Yield every outermost `key: {…}` in a text."""
    end = 0
    for match in _MAPPING.finditer(text):
        if match.start() < end:
            continue
        depth = 0
        for end in range(match.end(), len(text)):
            depth += {"{": 1, "}": -1}.get(text[end], 0)
            if depth == 0:
                yield text[match.start() : end + 1]
                break


def unknown_keys(value: object, place: tuple[str, ...]) -> Iterator[str]:
    """Yield the keys that the schema does not allow at a location."""
    if not isinstance(value, dict):
        return
    schema = schema_at(place)
    free = schema.get("patternProperties") or schema.get("additionalProperties")
    if free is True:
        return
    for key, inner in value.items():
        if key not in schema.get("properties", {}) and not free:
            yield ".".join((*place, str(key)))
        else:
            yield from unknown_keys(inner, (*place, str(key)))


def places(key: str, value: dict[str, object]) -> list[tuple[str, ...]]:
    """Return the valid locations of a mapping; a user-chosen name is located by its content."""
    found = [tuple(place.split(".")) for place in paths_of(key)]
    named = [tuple(place.split("."))[:-1] for place in paths_of(next(iter(value), ""))]
    return found or [place for place in named if place[-1:] == ("*",)]


def invalid_keys(text: str) -> list[str]:
    """Return the invalid inventory keys that a text mentions."""
    found = []
    for mapping in mappings(text):
        ((key, value),) = yaml.safe_load(mapping.replace("…", "value")).items()
        if key in OTHERS or "value" in (value or [key]):  # an interpolated key
            continue
        mistakes = [list(unknown_keys(value, place)) for place in places(key, value)]
        if all(mistakes):
            found.append(mapping)
    return found


def test_every_key_that_a_message_names_exists() -> None:
    found = {
        str(path.relative_to(SOURCES)): mistakes
        for path in sorted(SOURCES.rglob("*.py"))
        if (mistakes := [mistake for text in texts(path.read_text()) for mistake in invalid_keys(text)])
    }
    assert found == {}


@pytest.mark.parametrize(
    "text", ["write `ssh: {address: …}`", "`hots: {swap: disable}`", "host: {swop: allow}", "hots: {}"]
)
def test_a_key_that_does_not_exist_is_found(text: str) -> None:
    assert invalid_keys(text)


@pytest.mark.parametrize(
    "text", ["kubelet: {config: {failCgroupV1: false}}", "power: {turn_off: …}", "w1: {address: …}", "no key at all"]
)
def test_valid_keys_are_not_reported(text: str) -> None:
    assert invalid_keys(text) == []
