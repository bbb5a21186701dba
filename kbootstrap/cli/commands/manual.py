"""The `manual` command: read the manual that is installed with the package."""

import re
from collections.abc import Iterator
from difflib import get_close_matches
from pathlib import Path
from typing import Annotated

import typer

from kbootstrap.cli.arguments.completion import among
from kbootstrap.cli.arguments.registration import add_command
from kbootstrap.errors import InvalidInput
from kbootstrap.resources import directory

_HEADING = re.compile(r"^ *```.*?^ *```|^(?P<level>#+) (?P<title>[^\n]*)", re.DOTALL | re.MULTILINE)
"""Also matches code blocks, so that their comments are not taken for headings."""


def register(app: typer.Typer) -> None:
    add_command(app, manual)


def pages() -> dict[str, Path]:
    """Return the pages by name. A page has its directory in its name only if a how-to guide has the same."""
    root, paths = directory("docs"), dict[str, Path]()
    for path in sorted(root.rglob("*.md"), key=lambda path: (path.parent.name != "how-to", path)):
        paths[f"{path.parent.name}/{path.stem}" if path.stem in paths else path.stem] = path
    return paths


def sections(text: str) -> Iterator[tuple[str, str]]:
    """Yield each heading's anchor, and the text up to the next heading of its level or above."""
    headings = [match for match in _HEADING.finditer(text) if match["level"]]
    for number, heading in enumerate(headings, 1):
        end = next((later.start() for later in headings[number:] if later["level"] <= heading["level"]), len(text))
        yield re.sub(r"[^\w\- ]", "", heading["title"].lower()).replace(" ", "-"), text[heading.start() : end]


def _page_names(incomplete: str) -> list[str]:
    return among(pages())(incomplete)


def manual(
    page: Annotated[str | None, typer.Argument(help="Such as troubleshooting.", autocompletion=_page_names)] = None,
    section: Annotated[str | None, typer.Argument(help="A heading, as in the links: dual-stack.")] = None,
) -> None:
    """Print a page of the manual, or list the pages."""
    known = pages()
    if page is None:
        for name, path in known.items():
            typer.echo(f"{name:<24}{path.read_text(encoding='utf-8').splitlines()[0].removeprefix('# ')}")
        return
    file, _, anchor = page.partition("#")  # as in the links between the pages
    name = file.removesuffix(".md").removeprefix("../")
    if (page_path := known.get(name) or known.get(Path(name).name)) is None:
        similar = "".join(f"did you mean {match}? " for match in get_close_matches(name, known, 1))
        raise InvalidInput(f"the manual has no page {name}", hint=f"{similar}`kbootstrap manual` lists the pages")
    text = page_path.read_text(encoding="utf-8")
    if wanted := (section or anchor).lower().replace(" ", "-"):
        parts = dict(reversed([*sections(text)]))
        if wanted not in parts:
            raise InvalidInput(f"the page {name} has no section {wanted}", hint=f"it has {', '.join(reversed(parts))}")
        text = parts[wanted]
    typer.echo(text.rstrip())
