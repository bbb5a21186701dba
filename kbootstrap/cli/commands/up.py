"""`plan` and `up`."""

import json
import time
from pathlib import Path
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.bundle import Supply
from kbootstrap.cli.arguments.option_groups import with_fields
from kbootstrap.cli.arguments.registration import CHANGES_PENDING, CHANGING_HOSTS, add
from kbootstrap.cli.commands.losses import confirmation, show_losses
from kbootstrap.cli.terminal.console import watching
from kbootstrap.cli.terminal.formatting import counted
from kbootstrap.cli.terminal.output import Output
from kbootstrap.cli.terminal.timing import Timings, timed
from kbootstrap.engine.plan import Plan

DIFF_STYLES = {"+": "green", "-": "red", "@": "cyan"}


def register(app: typer.Typer) -> None:
    """Register the commands."""
    add(app, with_fields(plan), exits=(CHANGES_PENDING, 4, 5, 8))
    add(app, with_fields(up), exits=CHANGING_HOSTS)


def plan(
    supply: Supply,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    out: Annotated[Path | None, typer.Option("--out", help="Save the plan to this file, for `up --plan`.")] = None,
    limit: options.Limit = None,
    diffs: Annotated[bool, typer.Option("--diff/--no-diff", help="Show a diff for each change.")] = True,
    json_: options.Json = False,
) -> int:
    """Show what `up` would change on each host (dry run)."""
    from kbootstrap.workflows.converge import converge as workflow  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.converge.playbooks import builtin  # noqa: PLC0415

    cluster = supply.of(options.load(inventory))
    with watching(Output(stderr=True), f"plan {cluster.name}") as emit:
        found = workflow.plan(cluster, workflow.Goal(builtin("up"), limit=tuple(limit or ())), emit)
    saved = workflow.saved(cluster, found)
    if out is not None:
        options.write(out, saved.to_json() + "\n")
    if json_:
        typer.echo(json.dumps(plan_value(found)))
    else:
        show_plan(found, Output(), diffs=diffs)
    return CHANGES_PENDING if found.changes else 0


def up(
    supply: Supply,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    saved_plan: Annotated[
        Path | None, typer.Option("--plan", help="Apply exactly this saved plan, or refuse if it is stale.")
    ] = None,
    limit: options.Limit = None,
    force: options.Force = False,
    delete_emptydir_data: options.DeleteEmptydirData = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Show every change.")] = False,
    allow_data_loss: options.AllowDataLoss = False,
    yes: options.NoPrompt = False,
    json_: options.Json = False,
) -> None:
    """Apply the inventory to the hosts.

    Installs a new cluster, resumes a partial installation, or corrects drift.
    """
    from kbootstrap.workflows.converge import converge as workflow  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.converge.playbooks import builtin  # noqa: PLC0415
    from kbootstrap.workflows.guards.obstacles import Losses  # noqa: PLC0415
    from kbootstrap.workflows.status.ready import ending_healthy  # noqa: PLC0415

    started = time.monotonic()
    cluster = supply.of(options.load(inventory))
    only = workflow.load_saved(saved_plan) if saved_plan else None
    console = Output()
    confirm = confirmation(console, allowed=allow_data_loss, interactive=not (yes or json_))
    with timed(console, f"up {cluster.name}", json_lines=json_, verbose=verbose) as (emit, timings):
        goal = workflow.Goal(builtin("up"), limit=tuple(limit or ()))
        allowed = Losses(force, delete_emptydir_data)
        done = workflow.converge(
            cluster, goal, emit, only=only, command="up", allowed=allowed, confirm=confirm, around=ending_healthy
        )
    show_outcome(done, timings, time.monotonic() - started, console, json_=json_)
    if not json_ and not limit:
        console.print(f"Cluster [bold]{escape(cluster.name)}[/] is ready.")


def show_outcome(done: Plan, timings: Timings, seconds: float, console: Output, *, json_: bool) -> None:
    """Print the result and timings of a run."""
    if json_:
        finished = {"event": "Finished", "changes": done.changes, "seconds": round(seconds, 2)}
        typer.echo(json.dumps({**finished, "losses": done.losses, "withheld": done.withheld}))
        return
    if done.changes:
        Output(aside=True).print(timings.table())
        console.print(f"{counted(done.changes, 'change')} in {seconds:.1f} s.")
    else:
        console.print(f"{'Nothing changed' if done.withheld else 'Nothing to change'} ({seconds:.1f} s).")
    show_losses("Applied, as confirmed:", done.losses, console)
    show_losses("Skipped to avoid data loss; apply with `kbootstrap up --allow-data-loss`:", done.withheld, console)


def amount(plan: Plan) -> str:
    """Summarize a plan's size, e.g. "3 changes on 2 hosts"."""
    hosts = len({task.host for task in plan.tasks if task.changes})
    return f"{counted(plan.changes, 'change')} on {counted(hosts, 'host')}" if plan.changes else "Nothing to change"


def show_plan(plan: Plan, console: Output, *, diffs: bool) -> None:
    """Print a plan in human-readable form."""
    for task in plan.tasks:
        if task.changes:
            console.print(f"[bold]{escape(task.host)}[/] [dim]{task.phase}[/]")
        for change in task.changes:
            console.print(f"  {'!' if change.losses else '~'} {escape(change.title)}")
            for line in change.diff.splitlines() if diffs else ():
                console.print(f"      {line}", style=DIFF_STYLES.get(line[:1]), markup=False)
    console.print(f"[bold]{amount(plan)}.[/]")
    if any(task.serving for task in plan.tasks if task.changes):
        restarts = [f"{escape(title)} on {', '.join(hosts)}" for title, hosts in plan.restarts.items()]
        console.print(f"One host at a time: {'; '.join(restarts)}." if restarts else "No running service restarts.")
    show_losses("Loses data; applied only if confirmed at the prompt or with --allow-data-loss:", plan.losses, console)


def plan_value(plan: Plan) -> dict[str, object]:
    """Return a plan as a JSON value. Diffs are masked as in the text output."""
    return {
        "changes": plan.changes,
        "fingerprint": plan.fingerprint,
        "losses": list(plan.losses),
        "restarts": {title: list(hosts) for title, hosts in plan.restarts.items()},
        "tasks": [
            {
                "phase": task.phase,
                "host": task.host,
                "changes": [
                    {"title": change.title, "diff": change.diff, "losses": list(change.losses)}
                    for change in task.changes
                ],
            }
            for task in plan.tasks
            if task.changes
        ],
    }
