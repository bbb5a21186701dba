"""`kbootstrap etcd`: show the members' databases, and reclaim their space."""

import json
from typing import Annotated

import typer

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGES_PENDING, add_command
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.commands.status import show_problems
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import CheckFailed, InvalidInput
from kbootstrap.formats import problems_value, to_value
from kbootstrap.table import Column, Table
lazy from kbootstrap.components.control_plane.etcd import quota_bytes
lazy from kbootstrap.health.rules.diagnosis import etcd_problems
lazy from kbootstrap.health.status.status import Status, read_status
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.operations import etcd_maintenance as workflow

Force = Annotated[bool, typer.Option("--allow-gap", help="Compact even what continuous backups have not recorded.")]


def register(app: typer.Typer) -> None:
    group = typer.Typer(name="etcd", no_args_is_help=True)
    add_command(group, status, exits=(7,))
    add_command(group, defrag, exits=(CHANGES_PENDING, 4, 5, 6, 7))
    add_command(group, compact, exits=(CHANGES_PENDING, 4, 5, 6))
    app.add_typer(group)


def status(inventory: options.Inventory = options.DEFAULT_INVENTORY, json_: options.Json = False) -> int:
    """Show the members, the size of their databases, and alarms."""
    cluster = options.load(inventory, foreign=True)
    with show_progress(Output(stderr=True), f"etcd status {cluster.name}"):
        status = read_status(cluster)
    problems, quota = etcd_problems(status, cluster.settings), quota_bytes(cluster)
    if json_:
        value = {
            "healthy": not problems,
            "problems": problems_value(problems, "status"),
            "members": status.etcd.members,
            "disks": status.etcd.disks,
        }
        typer.echo(json.dumps({**to_value(value), "quota_bytes": quota}))
    else:
        console = Output()
        show_members(status, quota, console)
        show_problems(problems, console)
    return CheckFailed.exit_code if problems else 0


def defrag(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    compact_first: Annotated[bool, typer.Option("--compact", help="Drop the history first, to free more.")] = False,
    force: Force = False,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.IgnoredYes = False,
    json_: options.Json = False,
) -> int:
    """Shrink the databases, one member at a time.

    Each member's clients move to other hosts first, and the leader goes last. A NOSPACE alarm is disarmed afterward.
    """
    if force and not compact_first:
        raise InvalidInput("--allow-gap applies only to the compaction", hint="add --compact, or leave it out")
    screen = Screen(dry_run=dry_run, verbose=verbose, json_=json_)
    return _maintain(options.load(inventory, foreign=True), screen, compact=compact_first, defrag=True, force=force)


def compact(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    force: Force = False,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.IgnoredYes = False,
    json_: options.Json = False,
) -> int:
    """Drop the history of changes.

    Waits for continuous backups and watches to catch up first. etcd reuses the space; only `defrag` shrinks the files.
    """
    screen = Screen(dry_run=dry_run, verbose=verbose, json_=json_)
    return _maintain(options.load(inventory, foreign=True), screen, compact=True, defrag=False, force=force)


def _maintain(cluster: Cluster, screen: Screen, *, compact: bool, defrag: bool, force: bool) -> int:
    wanted = workflow.Maintenance(compact, defrag, force)
    return screen.report(screen.operate(f"{wanted.command} {cluster.name}", cluster, wanted))


def show_members(status: Status, quota: int | None, console: Output) -> None:
    """Print a line for each etcd member. `quota` is in bytes, or None if it is unknown."""
    sizes = (Column(title, right=True) for title in ("size", "unused", "of quota", "free disk"))
    table = Table("host", "role", Column("version", drop=1), Column("revision", right=True, drop=2), *sizes)
    for host, member in status.etcd.members.items():
        disk = status.etcd.disks.get(host)
        free = _mib(disk.free_bytes) if disk and disk.mount else "?"
        if member is None:
            table.row(host, ("no response", "red"), "?", "?", "?", "?", "?", free)
            continue
        table.row(
            host,
            "learner" if member.learner else "leader" if member.member == member.leader else "follower",
            member.version,
            str(member.revision),
            _mib(member.db_bytes),
            f"{1 - member.db_used_bytes / max(member.db_bytes, 1):.0%}",
            f"{member.db_bytes / quota:.0%}" if quota else "?",
            free,
        )
    console.print(table)


def _mib(size: int) -> str:
    return f"{size / 2**20:,.0f} MiB"
