"""The `preflight` command: check that the hosts meet the requirements, and print the findings."""

import json
from dataclasses import replace

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import add_command
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.failures import code_label
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import PreflightFailed
from kbootstrap.formats import problems_value
from kbootstrap.grouping import MOST_LINES, grouped, named
from kbootstrap.table import Cell, Column, Table
lazy from kbootstrap.health.preflight.report import HostReport, PreflightReport, run_preflight


def register(app: typer.Typer) -> None:
    add_command(app, preflight, exits=(5,))


def preflight(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    wide: options.Wide = False,
    all_pairs: options.AllPairs = False,
    json_: options.Json = False,
) -> int:
    """Check that the hosts meet the requirements.

    Checks the OS, clock, disks, ports and network, and changes nothing. Exits with 5 if a check fails.
    """
    cluster = replace(options.load(inventory, strict=True), all_pairs=all_pairs)
    with show_progress(Output(stderr=True), f"preflight {cluster.name}") as emit:
        report = run_preflight(cluster, emit)
    if json_:
        typer.echo(json.dumps(_value(report)))
    else:
        show(report, Output(), wide=wide)
    return PreflightFailed.exit_code if report.errors else 0


def show(report: PreflightReport, console: Output, *, wide: bool = False) -> None:
    """Print a row for each host, then the findings. In large clusters, identical hosts share a row unless `wide`."""
    brief = len(report.hosts) > MOST_LINES and not wide
    table = Table(
        "host",
        "result",
        Column("system", drop=1),
        Column("kernel", drop=4),
        Column("cpus", drop=3, right=True),
        Column("memory", drop=2, right=True),
        wide=wide,
    )
    groups = grouped(
        report.hosts, lambda result: (_result_cell(result), _machine_cells(result)) if brief else result.host
    )
    for first, *others in groups.values():
        table.row(
            f"{first.host} and {len(others)} more" if others else first.host,
            _result_cell(first),
            *_machine_cells(first),
        )
    console.print(table)
    _print_findings(report, console, brief=brief)


def _result_cell(host: HostReport) -> Cell:
    """Summarize a host's findings by topic, errors first."""
    errors = dict.fromkeys(finding.topic for finding in host.findings if finding.fatal)
    warnings = dict.fromkeys(finding.topic for finding in host.findings if finding.topic not in errors)
    marked = [f"{mark} {', '.join(topics)}" for mark, topics in (("✗", errors), ("!", warnings)) if topics]
    return " ".join(marked) or "✓ passed", "red" if errors else "yellow" if warnings else "green"


def _machine_cells(host: HostReport) -> tuple[str, str, str, str]:
    identity = host.identity
    if identity is None:
        return "unknown", "-", "-", "-"
    memory = f"{identity.memory_bytes / 2**30:.1f} GiB"
    return f"{identity.os} {identity.os_version}", identity.kernel, str(identity.cpus), memory


def _print_findings(report: PreflightReport, console: Output, *, brief: bool) -> None:
    """Print the findings, grouping identical ones across hosts."""
    findings = (finding for host in report.hosts for finding in host.findings)
    groups = grouped(findings, lambda finding: (finding.warning, finding.message, finding.hint))
    for (passes, message, hint), same in sorted(groups.items(), key=lambda group: group[0][0]):
        hosts = [finding.where for finding in same]
        where = named(hosts) if brief else ", ".join(hosts)
        mark = "[yellow]![/]" if passes else "[red]✗[/]"
        console.print(f"{mark} [bold]{escape(where)}[/]: {escape(message)}{code_label(same[0].code)}")
        console.print(f"    [dim]{escape(hint or '')}[/]")
    verdict = "failed" if report.errors else "passed"
    console.print(
        f"{pluralize(len(report.hosts), 'host')}: {verdict}, {pluralize(report.errors, 'error')}, "
        f"{pluralize(report.warnings, 'warning')} ({report.seconds:.1f} s).",
    )


def _value(report: PreflightReport) -> dict[str, object]:
    return {
        "fit": not report.errors,
        "errors": report.errors,
        "warnings": report.warnings,
        "seconds": round(report.seconds, 3),
        "hosts": [
            {"host": host.host, "identity": _identity(host), "findings": problems_value(host.findings, "preflight")}
            for host in report.hosts
        ],
    }


def _identity(host: HostReport) -> dict[str, object] | None:
    if (identity := host.identity) is None:
        return None
    return {
        "os": identity.os,
        "os_version": identity.os_version,
        "kernel": identity.kernel,
        "arch": identity.arch,
        "cpus": identity.cpus,
        "memory_bytes": identity.memory_bytes,
        "machine_id": identity.machine_id,
    }
