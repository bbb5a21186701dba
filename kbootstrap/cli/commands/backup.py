"""`kbootstrap backup`: create, list, verify, prune and schedule backups."""

import json
from collections.abc import Iterator, Sequence
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.backup_changes import describe_recorders, describe_windows
from kbootstrap.cli.commands.backup_objects import diff, kubectl
from kbootstrap.cli.commands.backup_recovery import BackupId, export_keys, rehearse, runbook
from kbootstrap.cli.commands.backup_snapshots import describe_schedule, show_snapshots
from kbootstrap.cli.commands.schedule import When, parse_schedule
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.formatting import format_duration, pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import Advice, CheckFailed, InvalidInput
from kbootstrap.formats import to_value
from kbootstrap.grouping import grouped, named
from kbootstrap.table import Cell, Column, Table
lazy from kbootstrap.backups.listing import list_backups, next_backup_times
lazy from kbootstrap.components.etcd.members import BUMP_REVISION
lazy from kbootstrap.health.rules.backups import live_copies
lazy from kbootstrap.health.status.backups import Overview, StoredBackup
lazy from kbootstrap.layouts.catalogue import layout_of
lazy from kbootstrap.model.forks import describe_line
lazy from kbootstrap.model.sections.kms import backup_notice
lazy from kbootstrap.operations.backup.install import InstallBackups
lazy from kbootstrap.operations.backup.operations import CopyCheck, PruneBackups, TakeBackups, verify_backups
lazy from kbootstrap.operations.backup.schedule import ScheduleBackups
lazy from kbootstrap.records.request import Kind, Request


def register(app: typer.Typer) -> None:
    group = typer.Typer(name="backup", no_args_is_help=True)
    add_command(group, run, exits=(4, 5, 6, 7))
    add_command(group, list_, "list", exits=(4, 5, 7))
    add_command(group, verify, exits=(4, 5, 7))
    add_command(group, prune, exits=(CHANGES_PENDING, 4, 5, 6))
    add_command(group, schedule, exits=CHANGE_EXITS)
    add_command(group, rehearse, exits=(4, 5, 7, 8, 9))
    add_command(group, kubectl, exits=(4, 5, 8, 9))
    add_command(group, diff, exits=(CHANGES_PENDING, 4, 5, 8, 9))
    add_command(group, runbook)
    add_command(group, export_keys, exits=(4, 5, 9))
    app.add_typer(group)


def run(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    limit: options.Limit = None,
    json_: options.Json = False,
) -> None:
    """Create a backup and copy it to the targets.

    The backup runs on the etcd leader, or on the hosts given with --limit. Every copy is read back and verified.
    With `backup.volumes` in the inventory, the nodes first back up their volumes.
    """
    cluster = options.load(inventory, foreign=True)
    screen, title, operation = _screen(stderr=json_), f"backup run {cluster.name}", TakeBackups(tuple(limit or ()))
    if not layout_of(cluster).supports("up"):
        operation.needs(cluster)  # rejects a wrong limit before the installation
        screen.operate(title, cluster, InstallBackups(Request(Kind.BACKUP_SETUP, "backup run")))
    created = screen.operate(title, cluster, operation).summary
    Output(stderr=json_, aside=True).print(screen.timings.table())
    if json_:
        typer.echo(json.dumps(created))
    for host, backup in created.items():
        screen.print(f"{escape(backup)} is on {escape(host)}; kbootstrap backup list shows its copies.")
    if notice := backup_notice(cluster.settings.kube_apiserver.kms):
        screen.print(escape(notice))


def _screen(*, stderr: bool = True, dry_run: bool = False) -> Screen:
    """Return a screen that prints no events as JSON: the JSON of these commands is one value."""
    screen = Screen(dry_run=dry_run, verbose=False, json_=False)
    screen.console = Output(stderr=stderr)
    return screen


def list_(
    inventory: options.Inventory = options.DEFAULT_INVENTORY, wide: options.Wide = False, json_: options.Json = False
) -> int:
    """List backups and the current recovery point.

    Without recipients, lists the snapshots on the etcd hosts. Exits with 7 if there is no valid backup.
    """
    cluster = options.load(inventory, foreign=True)
    if not (cluster.settings.backup.on or cluster.settings.managed_by):
        return show_snapshots(cluster, wide=wide, json_=json_)
    with show_progress(Output(stderr=True), f"backup list {cluster.name}") as emit:
        overview = list_backups(cluster, emit)
    if json_:
        point = overview.recovery_point
        typer.echo(json.dumps({**to_value(overview), "recovery_point": point.id if point else None}, default=str))
    else:
        show(overview, Output(), wide=wide)
    return 0 if overview.recovery_point else CheckFailed.exit_code


def show(overview: Overview, console: Output, *, wide: bool = False) -> None:
    """Print a table of the backups, any failures, and the recovery point: the valid one with the latest data."""
    table = Table(
        "backup",
        Column("age", right=True),
        Column("size", drop=4, right=True),
        Column("revision", drop=3, right=True),
        Column("verified", drop=2),
        Column("rehearsed", drop=5),
        "proof",
        Column("copies", drop=1, prose=True),
        wide=wide,
    )
    for kept in overview.backups:
        table.row(*_backup_row(kept, overview))
    if overview.backups:
        console.print(table)
    for kept in overview.backups:
        for place, reason in kept.damaged.items():
            console.print(f"[red]✗[/] [bold]{escape(kept.id)}[/]: the copy on {escape(place)}: {escape(reason)}")
        if kept.doubt:
            console.print(f"[red]✗[/] [bold]{escape(kept.id)}[/]: {escape(kept.doubt)}")
    for host, last in overview.runs.items():
        if not last.ok:
            console.print(
                f"[red]✗[/] [bold]{escape(host)}[/]: the last run ({escape(last.at)}) failed: {escape(last.error)}"
            )
    for line in (*describe_windows(overview, wide=wide), *_describe_origins(overview), *describe_recorders(overview)):
        console.print(line)
    show_volumes(overview, console, wide=wide)
    console.print(_recovery_point(overview))
    if overview.intact and (latest := overview.intact[0]).doubt:
        console.print(f"No snapshot has later data than {escape(latest.id)}, so `latest` selects it despite its flaw.")


def _describe_origins(overview: Overview) -> Iterator[str]:
    """Yield rich markup about backups that need a former private key, are unsigned or lost, or of another cluster."""
    by_recipients = grouped(
        (backup for backup in overview.backups if backup.recipients), lambda backup: frozenset(backup.recipients)
    )
    for recipients, (newest, *_) in by_recipients.items():
        if recipients.isdisjoint(next(iter(by_recipients))):
            yield escape(f"Backups up to {newest.id} need the private key of {' or '.join(sorted(recipients))}.")
    if unsigned := [backup.id for backup in overview.backups if backup.valid and not backup.signer]:
        yield escape(
            f"Unverified, as no known key has signed them: {pluralize(len(unsigned), 'backup')} up to {unsigned[0]}."
        )
    for target, lost in overview.vanished.items():
        yield f"[red]✗[/] [bold]{escape(target)}[/] has lost {escape(named(lost))}."
    if others := overview.other_clusters:
        yield escape(
            f"Not listed or pruned: {pluralize(len(others), 'backup')} of another cluster with this name."
            f" The newest is {others[0].id}."
        )
    if overview.fork:
        yield f"This cluster is the fork {overview.fork}: it was restored onto other hosts."
    for line in overview.other_lines:
        whose = describe_line(line.fork) + ", from which this cluster stems," * line.is_ancestor
        latest = f" Its newest backup is {line.newest}." if line.newest else ""
        advice = (
            f"Once that is no longer needed, and this cluster has its own backups:\n  {line.deletion}"
            if line.deletion
            else "It may still be running. A month after its last backup, this list shows how to delete its data."
        )
        yield escape(
            f"Not listed or pruned: {whose} has {line.bytes / 2**20:.1f} MiB at {line.target}.{latest} {advice}"
        )


def _backup_row(kept: StoredBackup, overview: Overview) -> tuple[Cell, ...]:
    rehearsed = kept.rehearsed
    return (
        kept.id,
        format_duration((overview.seen_at - kept.created).total_seconds()),
        f"{kept.bytes / 2**20:.1f} MiB",
        str(kept.revision),
        f"again {kept.verified}" if kept.verified else "when written" if kept.valid else ("no", "red"),
        rehearsed.at if rehearsed else "-",
        _proof(kept),
        ", ".join([*kept.valid, *(f"{place} (damaged)" for place in kept.damaged)]) or "-",
    )


def _proof(kept: StoredBackup) -> Cell:
    if kept.doubt:
        return "stale" if kept.is_stale else "failed", "red"
    return ("proven", "green") if kept.proven else ("unproven", "yellow")


def _recovery_point(overview: Overview) -> str:
    point = overview.recovery_point
    if point is None:
        return f"[bold red]There is no valid backup{'' if overview.intact else ': nothing can be recovered'}.[/]"
    at, revision, changes = point.created, point.revision, ""
    if overview.windows and overview.windows[0].until > at:
        at, revision, changes = overview.windows[0].until, overview.windows[0].last_revision, " and the changes since"
    behind = ""
    if overview.revision:
        count = overview.revision - revision
        behind = f", {count} revisions ago" if count < BUMP_REVISION else ", from before a restore"
    proven = "" if point.proven else " To test it: kbootstrap backup rehearse"
    old = format_duration((overview.seen_at - at).total_seconds())
    return f"Recovery point now: [bold]{escape(point.id)}[/]{changes}, {old} ago{behind}.{proven}"


def verify(
    backup: BackupId = "latest",
    all_: Annotated[bool, typer.Option("--all", help="Read and verify every backup in full.")] = False,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    json_: options.Json = False,
) -> int:
    """Verify the checksum of every copy of a backup.

    Without an ID, the nodes also read back their volumes' backups. Exits with 7 if a copy is damaged.
    """
    cluster = options.load(inventory, foreign=True)
    with show_progress(Output(stderr=True), f"backup verify {cluster.name}") as emit:
        verdicts = verify_backups(cluster, None if all_ else backup, emit)
    if json_:
        typer.echo(json.dumps(to_value(verdicts)))
    else:
        show_copies(verdicts, Output())
    if not verdicts:
        raise InvalidInput(f"no copy of {backup} was found", hint=Advice("{} shows the backup IDs", "backup list"))
    return 0 if all(verdict.ok for verdict in verdicts) else CheckFailed.exit_code


def show_copies(verdicts: Sequence[CopyCheck], console: Output) -> None:
    """Print a table with the verification result of each backup copy."""
    table = Table("", "location", "backup", Column("result", prose=True))
    for verdict in verdicts:
        mark = ("✓", "green") if verdict.ok else ("✗", "red")
        table.row(mark, verdict.location, verdict.id, verdict.reason or "intact")
    console.print(table)


def prune(
    dry_run: options.DryRun = False,
    plan: Annotated[bool, typer.Option("--plan", help="Like --dry-run, but exits with 0 if backups are due.")] = False,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    yes: options.IgnoredYes = False,
    json_: options.Json = False,
) -> int:
    """Delete backups outside the retention policy.

    The policy is `keep` in the inventory. The last valid backup and the last rehearsed backup are never deleted.
    Append-only targets are pruned from this machine, with their `prune_account`.
    """
    cluster = options.load(inventory, foreign=True)
    dropped = _screen(dry_run=plan or dry_run).operate(f"backup prune {cluster.name}", cluster, PruneBackups()).summary
    code = CHANGES_PENDING if dry_run and dropped else 0
    if json_:
        typer.echo(json.dumps([{"place": place, "id": backup} for place, backup in dropped]))
        return code
    table = Table("location", "backup")
    for copy in dropped:
        table.row(*copy)
    if dropped:
        Output().print(table)
    typer.echo(f"{len(dropped)} {'would be deleted' if plan or dry_run else 'deleted'}.")
    return code


def schedule(when: When = None, inventory: options.Inventory = options.DEFAULT_INVENTORY) -> None:
    """Show or change the backup schedule.

    A change is written to the inventory and applied to the hosts. The inventory's other edits wait for `up`.
    """
    when, off = parse_schedule(when)
    if when is not None or off:
        options.require_file(inventory)
    cluster = options.load(inventory, foreign=True)
    console = Output()
    if when is not None or off:
        operation = ScheduleBackups(inventory, when)
        if next_run := _screen().operate(f"backup schedule {cluster.name}", cluster, operation).summary:
            console.print(f"Next: {escape(next_run)}")
        cluster = options.load(inventory, foreign=True)
    if not (cluster.settings.backup.on or cluster.settings.managed_by):
        console.print(describe_schedule(cluster), markup=False)
        return
    with show_progress(Output(stderr=True), f"backup schedule {cluster.name}") as emit:
        next_runs = next_backup_times(cluster, emit)
    console.print(f"Schedule: {escape(cluster.settings.backup.schedule or 'on demand only')}")
    table = Table("host", "next")
    for host, moment in next_runs.items():
        table.row(host, moment or "no timer")
    console.print(table)


def show_volumes(overview: Overview, console: Output, *, wide: bool) -> None:
    """Print a table of the volumes in each host's last volume backup, and the warnings and failures."""
    table = Table("", "volume of claim", Column("host", drop=1), "restorable from", "last good backup", wide=wide)
    volumes = [(host, volume) for host, run in overview.volumes.items() for volume in run.volumes]
    for host, volume in volumes:
        mark = ("✗", "red") if volume.error else ("!", "yellow") if volume.live else ("✓", "green")
        table.row(
            mark, f"{volume.namespace}/{volume.claim}", host, volume.since or "-", volume.last_good or ("none", "red")
        )
    if volumes:
        console.print(table)
    for volume in (volume for _, volume in volumes if volume.warning):
        console.print(f"[yellow]![/] {escape(f'{volume.namespace}/{volume.claim}: {volume.warning}')}")
    for problem in live_copies(overview):
        console.print(f"[yellow]![/] {escape(f'{problem.message}. Next: {problem.hint}')}")
    for host, run in overview.volumes.items():
        for failure in run.failures:
            console.print(f"[red]✗[/] [bold]{escape(host)}[/]: the last volume backup failed: {escape(failure)}")
