"""Reports of what the client probes observed during a run, on the terminal and as files."""

import json
from pathlib import Path
from typing import TYPE_CHECKING

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.terminal.output import Output

if TYPE_CHECKING:
    from kbootstrap.probes.reports.report import Report


def show_report(report: "Report", file: Path, console: Output, *, json_: bool) -> None:
    """Write the HTML report to `file` and the JSON next to it, and print the summary."""
    from kbootstrap.probes.reports.page import html  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.probes.reports.report import as_json, terminal  # noqa: PLC0415

    options.write(file, html(report).decode())
    options.write(file.with_suffix(".json"), as_json(report) + "\n")
    if json_:
        typer.echo(json.dumps({"event": "Report", "html": str(file), **json.loads(as_json(report))}))
    else:
        console.print(terminal(report))
        console.print(f"Report: {escape(str(file))}")
