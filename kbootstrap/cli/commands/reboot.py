"""The `reboot` command: a rolling reboot of the hosts."""

from typing import Annotated

import typer

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.screen import Screen
lazy from kbootstrap.guards.blockers import AllowedLosses
lazy from kbootstrap.operations.upgrade.reboot import RollingReboot


def register(app: typer.Typer) -> None:
    add_command(app, reboot, exits=(CHANGES_PENDING, *CHANGE_EXITS))


def reboot(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    limit: options.Limit = None,
    only_needed: Annotated[
        bool, typer.Option("--only-needed", help="Reboot only hosts whose updates require it.")
    ] = False,
    batch: options.Batch = None,
    force: options.Force = False,
    delete_emptydir_data: options.DeleteEmptydirData = False,
    no_smoke_test: options.NoSmokeTest = False,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.IgnoredYes = False,
    json_: options.Json = False,
) -> int:
    """Perform a rolling reboot of the hosts.

    Each host is drained first. After a failure, `resume` reboots the hosts that are left.
    """
    cluster = options.with_batch_sizes(options.load(inventory), batch)
    operation, allowed = RollingReboot(tuple(limit or ()), only_needed), AllowedLosses(force, delete_emptydir_data)
    screen = Screen(dry_run=dry_run, verbose=verbose, json_=json_)
    title = f"reboot {cluster.name}"
    return screen.report(screen.operate(title, cluster, operation, allowed=allowed, smoke_test=not no_smoke_test))
