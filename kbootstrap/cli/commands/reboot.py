"""`reboot`."""

import time
from typing import Annotated

import typer

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGING_HOSTS, add
from kbootstrap.cli.commands.up import show_outcome
from kbootstrap.cli.terminal.output import Output
from kbootstrap.cli.terminal.timing import timed


def register(app: typer.Typer) -> None:
    """Register the command."""
    add(app, reboot, exits=CHANGING_HOSTS)


def reboot(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    limit: options.Limit = None,
    only_needed: Annotated[
        bool, typer.Option("--only-needed", help="Reboot only hosts with a new kernel or /run/reboot-required.")
    ] = False,
    batch: options.Batch = None,
    force: options.Force = False,
    delete_emptydir_data: options.DeleteEmptydirData = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Show every change.")] = False,
    yes: options.Unasked = False,
    json_: options.Json = False,
) -> None:
    """Perform a rolling reboot of the hosts.

    Each host is drained first. After a failure, `status` shows how to resume.
    """
    from kbootstrap.workflows.guards.obstacles import Losses  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.upgrade.reboot import Reboots  # noqa: PLC0415
    from kbootstrap.workflows.upgrade.reboot import reboot as workflow  # noqa: PLC0415

    started = time.monotonic()
    cluster = options.in_batches(options.load(inventory), batch)
    wanted = Reboots(tuple(limit or ()), only_needed, Losses(force, delete_emptydir_data))
    console = Output()
    with timed(console, f"reboot {cluster.name}", json_lines=json_, verbose=verbose) as (emit, timings):
        done = workflow(cluster, wanted, emit)
    show_outcome(done, timings, time.monotonic() - started, console, json_=json_)
