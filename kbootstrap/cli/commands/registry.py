"""`kbootstrap registry`: maintain the cluster's built-in image registry."""

import json
from datetime import UTC, datetime, timedelta
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGES_PENDING, add_command
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import InvalidInput
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.model.values.units import MAX_DAYS
lazy from kbootstrap.operations.registry.clean import Clean
lazy from kbootstrap.operations.registry.restore import RestoreImages


def register(app: typer.Typer) -> None:
    group = typer.Typer(name="registry", no_args_is_help=True)
    add_command(group, clean, exits=(CHANGES_PENDING, 4, 5, 6, 7))
    add_command(group, restore, exits=(4, 5, 6))
    app.add_typer(group)


def clean(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    untagged: Annotated[
        int | None,
        typer.Option("--untagged", metavar="DAYS", min=0, help="Also delete untagged images older than this."),
    ] = None,
    dry_run: options.DryRun = False,
    json_: options.Json = False,
) -> int:
    """Reclaim the space of deleted or replaced images.

    While this runs, images can be pulled but not pushed.
    """
    cluster = _with_registry(options.load(inventory))
    operation = Clean(None if untagged is None else datetime.now(UTC) - timedelta(days=min(untagged, MAX_DAYS)))
    screen = Screen(dry_run=dry_run, verbose=False, json_=json_ and dry_run)
    screen.console = Output(stderr=json_)  # the result is one JSON value, without events
    cleaning = screen.operate(f"registry clean {cluster.name}", cluster, operation).summary
    if dry_run:
        for image in cleaning.images:
            screen.print(f"Delete the untagged image {escape(image)}.")
        screen.print("Delete the layers that no image references.")
        return screen.show_preview(None, {})
    if json_:
        typer.echo(json.dumps({"freed_bytes": cleaning.freed}))
    else:
        screen.print(f"Freed {cleaning.freed / 1e6:,.1f} MB on each control-plane host.")
    return 0


def restore(
    target: Annotated[str, typer.Argument(metavar="TARGET", help="Name of a `backup` target in the inventory.")],
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
) -> None:
    """Restore images from a backup target.

    Newer images in the registry are kept.
    """
    cluster = _with_registry(options.load(inventory))
    screen = Screen(dry_run=False, verbose=False, json_=False)
    screen.operate(f"registry restore {cluster.name}", cluster, RestoreImages(target))
    screen.print("Images restored; they are now replicating to the other control-plane hosts.")


def _with_registry(cluster: Cluster) -> Cluster:
    if not cluster.settings.registry.on:
        raise InvalidInput(
            "the inventory does not enable the built-in image registry",
            hint="add registry: {users: {NAME: {file: PATH}}}, then run kbootstrap up",
        )
    return cluster
