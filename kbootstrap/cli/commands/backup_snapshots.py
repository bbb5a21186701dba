"""`backup list` for a cluster that has no recipients, and so only snapshots on its etcd hosts."""

import json
from datetime import UTC, datetime

import typer
from rich.markup import escape

from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.formatting import format_duration
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import CheckFailed
from kbootstrap.formats import to_value
from kbootstrap.table import Column, Table
lazy from kbootstrap.backups.hosts import reachable_members
lazy from kbootstrap.backups.snapshots import list_snapshots
lazy from kbootstrap.health.status.backups import summarize
lazy from kbootstrap.hosts.connect import connect_reachable
lazy from kbootstrap.model.cluster import Cluster

_ONLY_SNAPSHOTS = (
    "Snapshots are not encrypted, have no volumes, and would be lost with the etcd hosts."
    " For backups, see `kbootstrap manual backups`."
)


def describe_schedule(cluster: Cluster) -> str:
    """Say when the etcd hosts of a cluster without recipients take snapshots."""
    if cluster.settings.backup.has_snapshots:
        return "Each etcd host takes a snapshot at 00:00 and 12:00 UTC."
    return "No snapshots are scheduled. To schedule them, remove `backup.schedule`, and run `kbootstrap up`."


def show_snapshots(cluster: Cluster, *, wide: bool, json_: bool) -> int:
    """Print the snapshots, and the one that `restore` takes. Return the exit code."""
    with (
        show_progress(Output(stderr=True), f"backup list {cluster.name}") as emit,
        connect_reachable(cluster, cluster.etcd_members) as (connections, failures),
    ):
        snapshots = list_snapshots(reachable_members(cluster, connections, failures, emit))
    now, point = datetime.now(UTC), next((snapshot for snapshot in snapshots if not snapshot.of_other_cluster), None)
    code = 0 if point else CheckFailed.exit_code
    if json_:
        found = {"snapshots": to_value(snapshots), "recovery_point": point.id if point else None}
        typer.echo(json.dumps({**to_value(summarize({}, None, (), now)), **found}, default=str))
        return code
    console, numbers = Output(), (Column(name, right=True) for name in ("age", "size", "revision"))
    table = Table("snapshot", "host", *numbers, wide=wide)
    for snapshot in snapshots:
        name = f"{snapshot.id} (another cluster's)" if snapshot.of_other_cluster else snapshot.id
        age = format_duration((now - snapshot.created).total_seconds())
        table.row(name, snapshot.host, age, f"{snapshot.bytes / 2**20:.1f} MiB", str(snapshot.revision))
    if snapshots:
        console.print(table)
    if point:
        console.print(f"Recovery point now: [bold]{escape(point.id)}[/]. To return to it: kbootstrap restore")
    else:
        console.print("[bold red]There is no snapshot: nothing can be recovered.[/]")
    console.print(f"{describe_schedule(cluster)} {_ONLY_SNAPSHOTS}", markup=False)
    return code
