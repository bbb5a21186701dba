"""`backup rehearse`, `runbook` and `export-keys`: test backups and prepare for disaster recovery."""

import json
from pathlib import Path
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import completion, options
from kbootstrap.cli.commands.schedule import SYNTAX
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import InvalidInput
lazy from kbootstrap.backups.archives.export import export_keys as write_keys
lazy from kbootstrap.backups.archives.export import read_exported_keys
lazy from kbootstrap.backups.archives.finding import BackupSelection
lazy from kbootstrap.backups.archives.lines import with_hosts_lineage
lazy from kbootstrap.backups.archives.targets import target_sources
lazy from kbootstrap.backups.rehearse import Rehearsal
lazy from kbootstrap.backups.rehearse import rehearse as workflow
lazy from kbootstrap.model.sections.kms import backup_notice
lazy from kbootstrap.operations.backup import rehearsal_schedule as timers
lazy from kbootstrap.operations.restore.runbook import runbook as render_runbook

BackupId = Annotated[str, typer.Argument(metavar="ID|latest", help="Backup ID.")]
Identity = Annotated[
    Path | None,
    typer.Option("--identity", "-I", envvar="KBOOTSTRAP_AGE_IDENTITY", help="File with the age private key."),
]
Origin = Annotated[
    str | None,
    typer.Option("--from", help="Backup location: a local directory, a host or a target. Default: search all."),
]
To = Annotated[
    str | None,
    typer.Option(
        "--to",
        metavar="TIME|REVISION",
        help="A moment of continuous backups: 14:02, '10m ago', an RFC 3339 time or an etcd revision.",
    ),
]
ExportedKeys = Annotated[
    Path | None,
    typer.Option("--keys", help="File from `backup export-keys`, for a backup taken on a host without keys."),
]

_STATE_COLORS = {"proven": "green", "readable": "yellow", "excluded": "default"}


def require_identity(identity: Path | None) -> Path:
    """Return the absolute path of the age private key. Raises InvalidInput if none was given."""
    if identity is None:
        raise InvalidInput(
            "backups are encrypted, and the private key is not stored on the cluster",
            hint="pass the age private key with --identity FILE or KBOOTSTRAP_AGE_IDENTITY",
        )
    return identity.expanduser().absolute()


def rehearse(
    backup: BackupId = "latest",
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    identity: Identity = None,
    origin: Origin = None,
    to: To = None,
    keys: ExportedKeys = None,
    on: Annotated[
        str | None,
        typer.Option(
            "--host", help="Run on this host, at low priority. Default: this machine.", autocompletion=completion.hosts
        ),
    ] = None,
    schedule: Annotated[
        str | None,
        typer.Option(metavar="WHEN", help=f"Schedule it on this machine. {SYNTAX}"),
    ] = None,
    json_: options.Json = False,
) -> int:
    """Test a backup by restoring it to a scratch location.

    Runs on this machine or on a host, and reads the restored data and volumes. What is equal to the cluster's data
    is proven. Exits with 9 if the backup is damaged, or a volume's is damaged or missing, and with 1 if a volume's
    could not be checked.
    """
    if schedule is not None and to is not None:
        raise InvalidInput("a scheduled rehearsal tests the newest moment", hint="leave out --to or --schedule")
    if schedule is not None:
        options.require_file(inventory)
    cluster, key = options.load(inventory, foreign=True), require_identity(identity)
    console = Output(stderr=json_)
    if schedule is not None:
        paths = inventory.absolute(), key, origin, keys.absolute() if keys else None
        console.print(
            timers.schedule_rehearsals(timers.RehearsalSchedule(cluster.name, schedule, *paths, on)), markup=False
        )
        return 0
    with show_progress(console, f"backup rehearse {cluster.name}") as emit, target_sources(cluster, emit) as targets:
        proof = workflow(
            with_hosts_lineage(cluster, origin), BackupSelection(key, backup, origin, targets, keys, to), emit, on
        )
    if json_:
        typer.echo(proof.as_json().rstrip())
    else:
        _show_rehearsal(proof, console)
    return proof.exit_code


def _show_rehearsal(proof: Rehearsal, console: Output) -> None:
    compared = ", equal to the cluster" if proof.replay_compared else ""
    replayed = f" and {pluralize(proof.replayed, 'later change')}{compared}" if proof.replayed else ""
    read = "[green]proven" if proof.volumes_proven and not proof.uncompared else "[yellow]readable"
    console.print(
        f"{'[red]unproven' if proof.exit_code else read}[/]: {escape(proof.id)}{replayed},"
        f" revision {proof.revision}, {proof.keys} keys, {proof.objects['secrets']} Secrets read,"
        f" in {proof.seconds:.1f} s",
    )
    if proof.uncompared:
        console.print(f"[yellow]not compared[/] with the cluster's data: {' and '.join(proof.uncompared)}")
    for volume in proof.volumes:
        verdict = f"[{_STATE_COLORS.get(volume['state'], 'red')}]{volume['state']}[/]"
        console.print(f"{verdict}: volume of claim {escape(volume['claim'])}: {escape(volume['detail'])}")
    if proof.exit_code:
        console.print("etcd's data can be restored from it, but not every volume is known to come back.")
    if any(volume["state"] == "readable" for volume in proof.volumes):
        console.print("A live copy is never proven. `kbootstrap backup list` shows its cause and the next step.")


def runbook(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    output: Annotated[Path | None, typer.Option("--output", "-o", help="File. Default: standard output.")] = None,
) -> None:
    """Generate a printable disaster recovery runbook.

    The runbook lists the cluster's hosts, backup targets and keys, and the recovery commands.
    """
    options.require_file(inventory)
    text = render_runbook(options.load(inventory, foreign=True), inventory.absolute())
    if output is None:
        typer.echo(text.rstrip())
    else:
        options.write(output, text)


def export_keys(
    output: Annotated[Path, typer.Option("--output", "-o", help="Output directory, such as a mounted USB drive.")],
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    identity: Identity = None,
    json_: options.Json = False,
) -> None:
    """Export the keys and runbook for off-site storage.

    Writes the cluster's keys, the inventory and the targets' secrets to one file, encrypted like a backup. No secrets
    are printed. With --identity, checks that this key decrypts the file.
    """
    options.require_file(inventory)
    cluster = options.load(inventory, foreign=True)
    console = Output(stderr=json_)
    with show_progress(console, f"backup export-keys {cluster.name}") as emit:
        export = write_keys(cluster, output, emit)
    runbook_file = output / f"{cluster.name}-runbook.md"
    options.write(runbook_file, render_runbook(cluster, inventory.absolute()))
    decrypts = identity is not None and bool(read_exported_keys(export.file, require_identity(identity), cluster.name))
    if json_:
        value = {"file": str(export.file), "sha256": export.sha256, "runbook": str(runbook_file), "holds": export.names}
        typer.echo(json.dumps({**value, "tried": decrypts}))
        return
    count = len(cluster.settings.backup.recipients)
    recipients = "the recipient" if count == 1 else f"each of the {count} recipients"
    echo = console.print
    files = pluralize(len(export.names), "file")
    echo(f"{escape(str(export.file))}: {files}, encrypted for {recipients} in the inventory.")
    echo(f"  SHA-256 {export.sha256}")
    echo(f"{escape(str(runbook_file))}: the disaster recovery runbook. Print it.")
    if decrypts:
        echo(f"[green]✓[/] {escape(str(identity))} decrypts it.")
    if notice := backup_notice(cluster.settings.kube_apiserver.kms):
        echo(escape(notice))
    echo(
        "Keep two copies of the file, off the cluster and off this machine. Store the age private key separately:"
        " anyone with both controls the cluster. Export again when keys, targets or recipients change."
    )
