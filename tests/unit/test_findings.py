"""Every code in the source is in the manual, and every advised command parses."""

import ast
import re
import shlex
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from kbootstrap.errors import Advice
from tests.support.manual import usage_error

ROOT = Path(__file__).parents[2]
VARIABLE = "1"
"""Stands for a value that is known only at run time."""
TOPICS = {"access", "system", "resources", "disk", "clock", "network", "services"}


@cache
def sources() -> dict[Path, ast.Module]:
    texts = {path: path.read_text() for path in (ROOT / "kbootstrap").rglob("*.py")}
    return {path: ast.parse(text) for path, text in texts.items() if re.search("Advice|Problem|code ?=", text)}


def codes(tree: ast.AST) -> Iterator[str]:
    for node in ast.walk(tree):
        match node:
            case (
                ast.keyword("code", value)
                | ast.Assign([ast.Name("code")], value)
                | ast.AnnAssign(ast.Name("code"), _, ast.expr() as value)
                | ast.Call(ast.Attribute(ast.Name("Problem"), "of"), [_, value, *_])
            ):
                options = (value.body, value.orelse) if isinstance(value, ast.IfExp) else (value,)
                yield from (one.value for one in options if isinstance(one, ast.Constant) and type(one.value) is str)


def text_of(node: ast.AST) -> str:
    match node:
        case ast.Constant(value):
            return str(value)
        case ast.JoinedStr(parts):
            return "".join(map(text_of, parts))
    return VARIABLE


def command_line(node: ast.AST) -> str:
    return shlex.join(map(text_of, node.elts) if isinstance(node, ast.Tuple | ast.List) else text_of(node).split())


def advice_errors(tree: ast.AST) -> Iterator[str]:
    """Yield what is wrong with each `Advice(...)`. A variable part of a command may be a value, or further options."""
    for node in ast.walk(tree):
        match node:
            case ast.Call(ast.Name("Advice"), [text, *commands]):
                is_literal = isinstance(text, ast.Constant | ast.JoinedStr) and ast.Starred not in map(type, commands)
                if is_literal and text_of(text).count("{}") != len(commands):
                    yield f"{text_of(text)}: has {len(commands)} commands"
                for line in (line for line in map(command_line, commands) if not line.startswith(VARIABLE)):
                    variants = (
                        line,
                        line.removesuffix(VARIABLE),
                        line.rstrip(f" {VARIABLE}"),
                        line.replace(VARIABLE, "all"),
                    )
                    if all(errors := [usage_error(f"kbootstrap {one} --") for one in variants]):
                        yield f"{line}: {errors[0]}"


def test_the_manual_lists_each_code_once() -> None:
    tables = (ROOT / "docs/reference/findings.md").read_text().partition("\n## ")[2]
    listed = re.findall(r"^\| `([a-z0-9-]+)` \|", tables, re.M)
    assert set(listed) ^ {code for tree in sources().values() for code in codes(tree)} == set()
    assert len(listed) == len(set(listed))


def test_the_codes_of_preflight_begin_with_a_released_topic() -> None:
    trees = (tree for path, tree in sources().items() if path.parent.name == "preflight")
    assert {code.partition("-")[0] for tree in trees for code in codes(tree)} == TOPICS


def test_advised_commands_parse() -> None:
    assert [f"{path.name}: {error}" for path, tree in sources().items() for error in advice_errors(tree)] == []


@pytest.mark.parametrize("commands", ['"repair"', 'f"node remove {x} --lost"', '("node", "replace")', '"up", "plan"'])
def test_wrong_advice_is_noticed(commands: str) -> None:
    assert [*advice_errors(ast.parse(f'Advice("{{}}", {commands})'))]


def test_joined_advice_keeps_its_commands() -> None:
    advice = "first " + Advice("{}, ", ("up", "--limit", "!w1")) + Advice("then {}", "resume")
    assert advice == "first `kbootstrap up --limit '!w1'`, then `kbootstrap resume`"
    assert advice.commands == (("up", "--limit", "!w1"), ("resume",))
