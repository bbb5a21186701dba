"""`playbook`: run user-defined phases and steps on the same engine as the built-in commands."""

import time
from pathlib import Path
from typing import Annotated

import typer

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.bundle import Supply
from kbootstrap.cli.arguments.option_groups import with_fields
from kbootstrap.cli.arguments.registration import CHANGES_PENDING, CHANGING_HOSTS, add
from kbootstrap.cli.commands.losses import confirmation
from kbootstrap.cli.commands.up import show_outcome, show_plan
from kbootstrap.cli.terminal.console import watching
from kbootstrap.cli.terminal.output import Output
from kbootstrap.cli.terminal.timing import timed

File = Annotated[Path, typer.Argument(help="Playbook file.")]


def register(app: typer.Typer) -> None:
    """Register the commands."""
    group = typer.Typer(name="playbook", help="Plan and run custom playbooks.", no_args_is_help=True)
    add(group, with_fields(plan), exits=(CHANGES_PENDING, 4, 5, 8))
    add(group, with_fields(run), exits=CHANGING_HOSTS)
    app.add_typer(group)


def plan(
    supply: Supply, file: File, inventory: options.Inventory = options.DEFAULT_INVENTORY, limit: options.Limit = None
) -> int:
    """Show what a playbook would change."""
    from kbootstrap.workflows.converge import converge as workflow  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.converge.playbooks import load_playbook  # noqa: PLC0415

    cluster = supply.of(options.load(inventory))
    playbook = load_playbook(file, cluster)
    with watching(Output(stderr=True), f"plan {cluster.name}") as emit:
        found = workflow.plan(cluster, workflow.Goal(playbook, file.absolute().parent, tuple(limit or ())), emit)
    show_plan(found, Output(), diffs=True)
    return CHANGES_PENDING if found.changes else 0


def run(
    supply: Supply,
    file: File,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    limit: options.Limit = None,
    force: options.Force = False,
    delete_emptydir_data: options.DeleteEmptydirData = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Show every change.")] = False,
    allow_data_loss: options.AllowDataLoss = False,
    yes: options.NoPrompt = False,
    json_: options.Json = False,
) -> None:
    """Run a playbook."""
    from kbootstrap.workflows.converge import converge as workflow  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.converge.playbooks import load_playbook  # noqa: PLC0415
    from kbootstrap.workflows.guards.obstacles import Losses  # noqa: PLC0415

    started = time.monotonic()
    cluster = supply.of(options.load(inventory))
    playbook = load_playbook(file, cluster)
    console = Output()
    confirm = confirmation(console, allowed=allow_data_loss, interactive=not (yes or json_))
    with timed(console, f"playbook run {file} on {cluster.name}", json_lines=json_, verbose=verbose) as (emit, timings):
        goal = workflow.Goal(playbook, file.absolute().parent, tuple(limit or ()))
        allowed = Losses(force, delete_emptydir_data)
        done = workflow.converge(cluster, goal, emit, command=f"playbook run {file}", allowed=allowed, confirm=confirm)
    show_outcome(done, timings, time.monotonic() - started, console, json_=json_)
