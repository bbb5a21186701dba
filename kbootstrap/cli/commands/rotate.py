"""The `rotate` command: replace the cluster's CAs and keys."""

import json
from collections.abc import Iterable
from enum import StrEnum
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.terminal.output import Output
lazy from kbootstrap.operations.rotation.rotate import Rotate, Rotation


class Keys(StrEnum):
    """The argument of `rotate`."""

    CA = "ca"
    ETCD_CA = "etcd-ca"
    FRONT_PROXY_CA = "front-proxy-ca"
    SERVICE_ACCOUNT = "service-account"
    ENCRYPTION = "encryption"
    ALL = "all"


def register(app: typer.Typer) -> None:
    add_command(app, rotate, exits=(CHANGES_PENDING, *CHANGE_EXITS))


def rotate(
    keys: Annotated[
        Keys, typer.Argument(metavar="KEY", help=f"What to replace: {', '.join(Keys)}.", show_default=False)
    ],
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    pause: Annotated[
        bool, typer.Option("--pause", help="Stop before the old keys are dropped, and list what depends on them.")
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--ignore-dependents", help="Go on although pods, Secrets or unlisted nodes depend on an old key."
        ),
    ] = False,
    backup: Annotated[bool, typer.Option("--backup/--no-backup", help="Back up before and afterwards.")] = True,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.Yes = False,
    json_: options.Json = False,
) -> int:
    """Replace CAs and keys while the cluster serves.

    All hosts first trust the old and the new keys, then switch, and then drop the old ones. After a pause or a
    failure, `resume` continues.
    """
    cluster = options.load(inventory)
    operation, screen = Rotate(keys.value, pause, force, backup), Screen(dry_run=dry_run, verbose=verbose, json_=json_)
    title = f"rotate {keys} of {cluster.name}"
    outcome = screen.operate(
        title, cluster, operation, yes=yes, show=lambda proposal: _show_plan(proposal.summary, screen)
    )
    if dry_run:
        return screen.show_preview(None, {})
    _show_result(outcome.summary, screen)
    return 0


def _show_plan(rotation: Rotation, screen: Screen) -> None:
    planned, record = rotation.planned, rotation.record
    if planned is None:
        screen.print("The keys are replaced already.")
        return
    if planned.resumed:
        screen.print(f"Resumes the rotation of {record.started:%Y-%m-%d %H:%M} UTC at its stage `{record.stage}`.")
    _show_list("Replaces:", planned.replaced, screen)
    screen.print("In each of the stages `trust`, `switch` and `drop`, their daemons restart one host at a time.")
    if len(rotation.hosts.cluster.control_planes) == 1:
        screen.print("With one control-plane host, the API is unavailable during each restart.")
    _show_list("Also applies these pending changes:", planned.pending, screen)
    if not rotation.options.force:
        _show_list("Stops after `trust` until these pods have restarted:", planned.stranded, screen)
    _show_list("Loses access when the old keys are dropped:", planned.clients, screen)


def _show_result(rotation: Rotation, screen: Screen) -> None:
    keys, stage, seconds = rotation.options.name, rotation.record.stage, screen.seconds
    if screen.json_:
        outcome = {"stage": stage, "clients": rotation.clients, "backup": rotation.final_backup}
        typer.echo(json.dumps({"event": "Finished", "seconds": round(seconds, 2), **outcome}))
        return
    Output(aside=True).print(screen.timings.table())
    if stage == "done":
        screen.print(f"The old keys are no longer accepted ({seconds:.0f} s).")
        _show_list("Has lost access:", rotation.clients, screen)
    else:
        screen.print(f"Paused: the new keys are in use, and the old ones are still accepted ({seconds:.0f} s).")
        _show_list("Still depends on the old keys:", rotation.clients, screen)
    if rotation.final_backup:
        screen.print(f"The state after the rotation is in {escape(rotation.final_backup)}.")
    if stage == "done":
        screen.print("If you keep the file from `kbootstrap backup export-keys`, export it again.")
    if keys in (Keys.CA, Keys.ALL):
        screen.print("Issue new kubeconfigs with `kbootstrap kubeconfig`.")
    if stage != "done":
        screen.print("Then `kbootstrap resume` drops the old keys.")


def _show_list(heading: str, lines: Iterable[str], screen: Screen) -> None:
    for number, line in enumerate(lines):
        if number == 0:
            screen.print(f"[bold]{heading}[/]")
        screen.print(f"  {escape(line)}")
