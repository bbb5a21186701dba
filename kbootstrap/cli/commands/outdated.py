"""The `outdated` command: print a cluster's versions, the newer ones, and the steps to them."""

import json
import os
from collections.abc import Iterator

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.bundle import BUNDLE_VARIABLE
from kbootstrap.cli.arguments.registration import add_command
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.output import Output
from kbootstrap.grouping import grouped, named
from kbootstrap.table import Cell, Table
lazy from kbootstrap.health.versions.report import ComponentVersions, VersionReport, read_report
lazy from kbootstrap.health.versions.support import is_ending, today


def register(app: typer.Typer) -> None:
    add_command(app, outdated)


def outdated(inventory: options.Inventory = options.DEFAULT_INVENTORY, json_: options.Json = False) -> None:
    """Show newer versions, and how to get them.

    Changes nothing, and exits with 0 also if something is outdated, or a host or a source is unreachable.
    """
    cluster = options.load(inventory, foreign=True)
    with show_progress(Output(stderr=True), f"outdated {cluster.name}"):
        report = read_report(cluster, uses_bundle=bool(os.environ.get(BUNDLE_VARIABLE)))
    if json_:
        value = {
            "components": [*map(_component_value, report.components)],
            "unreachable": {host: failure.reason for host, failure in report.unreachable.items()},
            "steps": [{"components": names, "next": step, "commands": step.commands} for names, step in report.steps],
        }
        typer.echo(json.dumps(value, default=str))
    else:
        _show(report, Output())


def _component_value(row: ComponentVersions) -> dict[str, object]:
    return {
        "name": row.name,
        "addon": row.addon or None,
        "installed": row.installed,
        "inventory": row.inventory,
        "default": row.default,
        "newest_patch": row.newest.version,
        "source_error": row.newest.reason or None,
        "end_of_life": row.end_of_life,
        "outdated": row.is_outdated,
    }


def _show(report: VersionReport, console: Output) -> None:
    table = Table("component", "installed", "this release", "newest patch", "end of life")
    for row in report.components:
        name = f"{row.addon}: {row.name}" if row.addon not in ("", row.name) else row.name
        installed = ", ".join(map(str, row.installed)) or "?" + (f" ({row.inventory})" if row.inventory else "")
        cells = (str(row.default or "-"), str(row.newest.version or "?"), _end_of_life(row))
        table.row(name, (installed, "yellow" if row.is_outdated else ""), *cells)
    console.print(table)
    for line in _unknowns(report):
        console.print(f"[yellow]?[/] {escape(line)}")
    if report.steps:
        console.print("[bold]next:[/]")
    elif all(row.is_outdated is False for row in report.components):
        console.print("[green]up to date[/]")
    else:
        console.print("nothing is known to be outdated")
    for number, (names, step) in enumerate(report.steps, 1):
        console.print(f"  {number}. " + (f"[bold]{named(names)}[/]: " if names else "") + escape(step))


def _end_of_life(row: ComponentVersions) -> Cell:
    if row.end_of_life is None or not is_ending(row.end_of_life):
        return str(row.end_of_life or "-")
    days = (row.end_of_life - today()).days
    return (f"{row.end_of_life} (passed)", "red") if days < 0 else (f"{row.end_of_life} (in {days} d)", "yellow")


def _unknowns(report: VersionReport) -> Iterator[str]:
    """Yield a line for each reason for a question mark."""
    for reason, hosts in grouped(report.unreachable, lambda host: report.unreachable[host].reason).items():
        yield f"{named(hosts)}: {reason}"
    if unknown := [row.name for row in report.components if not row.installed]:
        yield f"{named(unknown)}: not found in the cluster; in parentheses is the inventory's version"
    for reason, rows in grouped(report.components, lambda row: row.newest.reason).items():
        if reason:
            yield f"newest patch of {named(row.name for row in rows)}: {reason}"
