"""The `rotate` command: replace the cluster's CAs and keys."""

import json
from collections.abc import Iterable
from contextlib import ExitStack
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.staged_screen import StagedScreen

if TYPE_CHECKING:
    from kbootstrap.workflows.rotation.rotate import PreparedRotation, RotationResult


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
        bool, typer.Option("--force", help="Go on although pods or token Secrets still depend on an old key.")
    ] = False,
    backup: Annotated[bool, typer.Option("--backup/--no-backup", help="Back up before and afterwards.")] = True,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.Yes = False,
    json_: options.Json = False,
) -> int:
    """Replace CAs and keys while the cluster serves.

    All hosts first trust the old and the new keys, then switch, and then drop the old ones. After a pause or a
    failure, run it again to resume.
    """
    from kbootstrap.workflows.rotation import rotate as workflow  # noqa: PLC0415 - heavy; not for --help

    cluster = options.load(inventory)
    wanted = workflow.RotationOptions(keys.value, pause, force, backup)
    screen = StagedScreen(dry_run=dry_run, verbose=verbose, json_=json_)
    screen.title = f"rotate {keys} of {cluster.name}"
    results: list[RotationResult] = []
    with ExitStack() as stack:
        with screen.stage():
            ready = stack.enter_context(workflow.prepare_rotation(cluster, wanted, screen.emit, dry_run=dry_run))
        _show_plan(ready, screen)
        if dry_run:
            return screen.show_preview(None, {})
        seconds = screen.confirm_and_run(cluster.name, lambda: results.append(workflow.rotate(ready)), ask=not yes)
    _show_result(results[0], keys, seconds, screen)
    return 0


def _show_plan(ready: "PreparedRotation", screen: StagedScreen) -> None:
    planned, record = ready.planned, ready.planned.record
    if planned.resumed:
        screen.print(f"Resumes the rotation of {record.started:%Y-%m-%d %H:%M} UTC at its stage `{record.stage}`.")
    _show_list("Replaces:", planned.replaced, screen)
    screen.print("In each of the stages `trust`, `switch` and `drop`, their daemons restart one host at a time.")
    if len(ready.hosts.cluster.control_planes) == 1:
        screen.print("With one control-plane host, the API is unavailable during each restart.")
    _show_list("Also applies these pending changes:", planned.pending, screen)
    if not ready.options.force:
        _show_list("Stops after `trust` until these pods have restarted:", planned.stranded, screen)
    _show_list("Loses access when the old keys are dropped:", planned.clients, screen)


def _show_result(result: "RotationResult", keys: Keys, seconds: float, screen: StagedScreen) -> None:
    if screen.json_:
        outcome = {"stage": result.stage, "clients": result.clients, "backup": result.backup}
        typer.echo(json.dumps({"event": "Finished", "seconds": round(seconds, 2), **outcome}))
        return
    if result.stage == "done":
        screen.print(f"The old keys are no longer accepted ({seconds:.0f} s).")
        _show_list("Has lost access:", result.clients, screen)
    else:
        screen.print(f"Paused: the new keys are in use, and the old ones are still accepted ({seconds:.0f} s).")
        _show_list("Still depends on the old keys:", result.clients, screen)
    if result.backup:
        screen.print(f"The state after the rotation is in {escape(result.backup)}.")
    if result.stage == "done":
        screen.print("If you keep the file from `kbootstrap backup export-keys`, export it again.")
    if keys in (Keys.CA, Keys.ALL):
        screen.print("Issue new kubeconfigs with `kbootstrap kubeconfig`.")
    if result.stage != "done":
        screen.print(f"Then `kbootstrap rotate {keys}` drops the old keys.")


def _show_list(heading: str, lines: Iterable[str], screen: StagedScreen) -> None:
    for number, line in enumerate(lines):
        if number == 0:
            screen.print(f"[bold]{heading}[/]")
        screen.print(f"  {escape(line)}")
