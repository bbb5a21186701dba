"""The volumes in `kbootstrap backup list`."""

from typing import TYPE_CHECKING

from rich.markup import escape

from kbootstrap.cli.terminal.output import Output
from kbootstrap.table import Column, Table

if TYPE_CHECKING:
    from kbootstrap.workflows.status.backups import Overview


def show_volumes(found: "Overview", console: Output, *, wide: bool) -> None:
    """Print a table of the volumes in each host's last volume backup, and the warnings and failures."""
    table = Table("", "volume of claim", Column("host", drop=1), "restorable from", "last good backup", wide=wide)
    volumes = [(host, volume) for host, run in found.volumes.items() for volume in run.volumes]
    for host, volume in volumes:
        mark = ("✗", "red") if volume.error else ("✓", "green")
        table.row(
            mark, f"{volume.namespace}/{volume.claim}", host, volume.since or "-", volume.last_good or ("none", "red")
        )
    if volumes:
        console.print(table)
    for volume in (volume for _, volume in volumes if volume.warning):
        console.print(f"[yellow]![/] {escape(f'{volume.namespace}/{volume.claim}: {volume.warning}')}")
    for host, run in found.volumes.items():
        for failure in run.failures:
            console.print(f"[red]✗[/] [bold]{escape(host)}[/]: the last volume backup failed: {escape(failure)}")
