"""The README and the pages under docs/: links resolve, examples are valid, and generated pages are current."""

import re
import runpy
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from kbootstrap.cli import main
from kbootstrap.events import ignore
from kbootstrap.model.load import load_document
from kbootstrap.model.reference.ports import ports_table
from kbootstrap.model.reference.schema import inventory_schema
from kbootstrap.model.versions import API_VERSION
from kbootstrap.model.yaml.document import parse_document
from tests.support.manual import ROOT, usage_error
from tests.support.settings.schema import schema_violations

PAGES = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
BLOCK = re.compile(r"^( *)```(\w*)\n(.*?)^ *```", flags=re.S | re.M)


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
