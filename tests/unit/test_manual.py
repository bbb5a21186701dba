"""The README and the pages under docs/: links resolve, examples are valid, and generated pages are current."""

import re
import runpy
import shlex
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
import yaml
from typer.core import TyperGroup

from kbootstrap.cli import main
from kbootstrap.cli.arguments.registration import without_aliases
from kbootstrap.events import ignore
from kbootstrap.model.load import load_document
from kbootstrap.model.reference.ports import ports_table
from kbootstrap.model.reference.schema import inventory_schema
from kbootstrap.model.versions import API_VERSION
from kbootstrap.model.yaml.document import parse_document
from tests.unit.model.test_schema import schema_violations

ROOT = Path(__file__).parents[2]
PAGES = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
BLOCK = re.compile(r"^( *)```(\w*)\n(.*?)^ *```", flags=re.S | re.M)
ENDS_A_COMMAND = {"|", "||", "&&", ";", ">", "…"}


def page_id(page: Path) -> str:
    return str(page.relative_to(ROOT))


def blocks(page: Path, *languages: str) -> Iterator[str]:
    for indent, language, text in BLOCK.findall(page.read_text()):
        if language in languages:
            yield "\n".join(line.removeprefix(indent) for line in text.splitlines())


def anchors(page: Path) -> set[str]:
    """The anchors that GitHub generates for the headings."""
    headings = re.findall(r"^#+ (.*)$", BLOCK.sub("", page.read_text()), flags=re.M)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def dead_links(page: Path) -> Iterator[str]:
    for link in re.findall(r"\]\(([^)]+)\)", BLOCK.sub("", page.read_text())):
        file, _, anchor = link.partition("#")
        target = page.parent / file if file else page
        if "://" not in link and not (target.exists() and (not anchor or anchor in anchors(target))):
            yield link


def commands(page: Path) -> Iterator[str]:
    """The kbootstrap commands in code blocks and in the text."""
    for block in blocks(page, "", "sh", "console"):
        yield from re.findall(r"^(?:\$ )?(kbootstrap .*)$", block, flags=re.M)
    yield from re.findall(r"`(kbootstrap [a-z][^`]*)`", BLOCK.sub("", page.read_text()))


whole_command_line = cache(main.whole_command_line)


def usage_error(line: str) -> str | None:
    """The usage error that a command would cause, if any. The command is not run."""
    words = shlex.split(line, comments=True)[1:]
    words = words[: next((number for number, word in enumerate(words) if word in ENDS_A_COMMAND), len(words))]
    command = whole_command_line()
    while isinstance(command, TyperGroup) and words and not words[0].startswith("-"):
        command = command.commands.get(words.pop(0))
    if command is None:
        return "there is no such command"
    shown = {name for one in command.params if not getattr(one, "hidden", False) for name in without_aliases(one).opts}
    if hidden := {name for one in command.params for name in one.opts if name[0] == "-"}.intersection(words) - shown:
        return f"{hidden.pop()} is a former spelling"
    try:
        if words and not isinstance(command, TyperGroup):  # the text may name a command without its arguments
            command.make_context("kbootstrap", words)
    except Exception as error:
        if hasattr(error, "format_message"):  # click's usage errors, whether or not Typer vendors click
            return error.format_message()
        raise
    return None


@pytest.mark.parametrize("page", PAGES, ids=page_id)
def test_links_resolve(page: Path) -> None:
    assert [*dead_links(page)] == []


@pytest.mark.parametrize("page", PAGES, ids=page_id)
def test_commands_parse(page: Path) -> None:
    assert {line: error for line in commands(page) if (error := usage_error(line))} == {}


@pytest.mark.parametrize("page", PAGES, ids=page_id)
def test_inventories_are_valid(page: Path) -> None:
    schema = {**inventory_schema(), "required": []}
    for block in blocks(page, "yaml"):
        text = re.sub(r"^ *…$", "", block, flags=re.M)
        for part in yaml.safe_load_all(text):
            if isinstance(part, dict) and part.keys() <= schema["properties"].keys() - {"apiVersion"}:
                assert schema_violations(part, schema) == [], block
        if f"apiVersion: {API_VERSION}" in text:
            load_document(parse_document(text, page), environ={}, known=("1.36",), local=False, emit=ignore)


def test_hints_name_pages_and_sections_that_exist(capsys: pytest.CaptureFixture[str]) -> None:
    sources = (path for name in ("kbootstrap", "templates", "inventories") for path in (ROOT / name).rglob("*.*"))
    texts = [path.read_text() for path in sources if path.suffix in (".py", ".j2", ".yml")]
    cited = {words for text in texts for words in re.findall(r"`kbootstrap (manual [a-z/ -]+)`", text)}
    assert "manual network dns" in cited
    assert [words for words in sorted(cited) if main.run(words.split())] == []
    files = {file for text in texts for file in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", text)}
    assert [file for file in sorted(files - {"docs/content/migrate/v3.md"}) if not (ROOT / file).exists()] == []


def test_command_reference_is_current() -> None:
    script = runpy.run_path(str(ROOT / "scripts/command-reference"))
    assert script["PAGE"].read_text() == script["render"](), "run: .venv/bin/python scripts/command-reference"


def test_port_table_is_current() -> None:
    table = ports_table().strip()
    assert f"\n\n{table}\n\n" in (ROOT / "docs/reference/preflight.md").read_text(), f"use this table:\n{table}"
