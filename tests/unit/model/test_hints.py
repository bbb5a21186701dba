"""What messages tell people to write into an inventory: every key of it exists, where it is said to stand."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

import kbootstrap
from kbootstrap.model.reference.schema import at, places_of

SOURCES = Path(kbootstrap.__file__).parent
OTHERS = {"transport", "evictionHard", "global", "is"}
"""First words of what belongs into other files than inventories, or is a sentence."""
_MAPPING = re.compile(r"\b([a-z]\w*): (?=\{)")


def texts(source: str) -> Iterator[str]:
    """Every string of a program, with `value` where something is filled in."""
    tree = ast.parse(source)
    inside = {id(part) for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for part in node.values}
    for node in ast.walk(tree):
        if isinstance(node, ast.JoinedStr):
            yield "".join(str(part.value) if isinstance(part, ast.Constant) else "value" for part in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in inside:
            plain = re.sub(r"\{[\w.]*\}", "value", node.value)
            yield plain.replace("{{", "{").replace("}}", "}") if "{{" in plain else plain


def mappings(text: str) -> Iterator[str]:
    """Every `key: {…}` of a text, without those inside others."""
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
    """Keys that the schema does not have at a place of the inventory."""
    if not isinstance(value, dict):
        return
    schema = at(place)
    free = schema.get("patternProperties") or schema.get("additionalProperties")
    if free is True:
        return
    for key, inner in value.items():
        if key not in schema.get("properties", {}) and not free:
            yield ".".join((*place, str(key)))
        else:
            yield from unknown_keys(inner, (*place, str(key)))


def places(key: str, value: dict[str, object]) -> list[tuple[str, ...]]:
    """Where a mapping may stand; a name of the user's choice stands where what is in it does."""
    found = [tuple(place.split(".")) for place in places_of(key)]
    named = [tuple(place.split("."))[:-1] for place in places_of(next(iter(value)))]
    return found or [place for place in named if place[-1:] == ("*",)]


def wrong(text: str) -> list[str]:
    """What a text says of inventories that is not so."""
    found = []
    for mapping in mappings(text):
        ((key, value),) = yaml.safe_load(mapping.replace("…", "value")).items()
        if key in OTHERS or "value" in value or (key, value) == ("value", {}):  # something is filled in
            continue
        mistakes = [list(unknown_keys(value, place)) for place in places(key, value)]
        if all(mistakes):
            found.append(mapping)
    return found


def test_every_key_that_a_message_names_exists() -> None:
    found = {
        str(path.relative_to(SOURCES)): mistakes
        for path in sorted(SOURCES.rglob("*.py"))
        if (mistakes := [mistake for text in texts(path.read_text()) for mistake in wrong(text)])
    }
    assert found == {}


@pytest.mark.parametrize("text", ["write `ssh: {address: …}`", "`hots: {swap: disable}`", "host: {swop: allow}"])
def test_a_key_that_does_not_exist_is_found(text: str) -> None:
    assert wrong(text)


@pytest.mark.parametrize(
    "text", ["kubelet: {config: {failCgroupV1: false}}", "power: {turn_off: …}", "w1: {address: …}", "no key at all"]
)
def test_what_is_right_is_not(text: str) -> None:
    assert wrong(text) == []
