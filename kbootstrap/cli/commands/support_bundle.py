"""The `support-bundle` command: collect diagnostics into an archive for a bug report."""

import io
import json
import re
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import add_command
from kbootstrap.cli.commands.status import show_problems, show_status
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.crash import versions
from kbootstrap.cli.terminal.formatting import BAD
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import InvalidInput
from kbootstrap.formats import problems_value, to_value
from kbootstrap.masking.text import mask
lazy from kbootstrap.health.rules.diagnosis import diagnose
lazy from kbootstrap.health.status.status import Status
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.operations.support.bundle import collect_diagnostics, new_archive

_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_JSON_STRING = r'"(?:\\.|[^"\\])*"'


def register(app: typer.Typer) -> None:
    add_command(app, support_bundle, "support-bundle")


def support_bundle(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    output: Annotated[
        Path | None, typer.Option("--output", "-o", help="File to write; default: support-CLUSTER-TIME.tar.gz.")
    ] = None,
    since: Annotated[str, typer.Option(metavar="DURATION", help="Maximum age of logs: 30m, 24h, 7d.")] = "24h",
    limit: options.Limit = None,
    force: Annotated[bool, typer.Option("--overwrite", help="Replace an existing file.")] = False,
    json_: options.Json = False,
) -> None:
    """Collect diagnostics for a bug report.

    Writes status, versions, journals and configuration into one archive, with secrets masked. Changes nothing, and
    works when the cluster is down. Unreachable hosts are listed and skipped.
    """
    duration = re.fullmatch(r"([1-9][0-9]{0,3})([smhd])", since)
    if duration is None:
        raise InvalidInput(f"--since: {since!r} is not a duration", hint="a number and a unit: 30m, 24h or 7d")
    cluster = options.load(inventory, local=False)
    path = output or Path(f"support-{cluster.name}-{datetime.now(UTC):%Y%m%dT%H%M%SZ}.tar.gz")
    with (
        new_archive(path, overwrite=force) as files,
        show_progress(Output(stderr=True), f"support-bundle {cluster.name}"),
    ):
        diagnostics = collect_diagnostics(cluster, limit or (), int(duration[1]) * _SECONDS[duration[2]])
        files.update(
            {**diagnostics.files, **_status_files(cluster, diagnostics.status), "versions.txt": f"{versions()}\n"}
        )
    size = path.stat().st_size
    if json_:
        typer.echo(json.dumps({"file": str(path), "bytes": size, "errors": diagnostics.errors}))
        return
    console = Output()
    for host, error in diagnostics.errors.items():
        console.print(f"{BAD} {escape(host)}: {escape(error)}")
    console.print(f"Wrote {path} ({size / 2**20:.1f} MiB). Review it before you share it.", markup=False)


def _status_files(cluster: Cluster, status: Status) -> dict[str, str]:
    """Return the output of `status` with secrets masked, as text and as JSON, by file name."""
    problems, text = diagnose(status, cluster.settings), io.StringIO()
    show_status(status, Output(text), wide=True)
    show_problems(problems, Output(text))
    value = {"healthy": not problems, "problems": problems_value(problems, "status"), "status": to_value(status)}
    # Each string is masked on its own, which keeps the JSON valid.
    masked = re.sub(_JSON_STRING, lambda match: json.dumps(mask(json.loads(match[0]))), json.dumps(value, default=str))
    return {"status.txt": mask(text.getvalue()), "status.json": masked}
