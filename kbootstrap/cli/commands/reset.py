"""The `reset` command: remove the cluster and its data from the hosts."""

import json
from collections.abc import Iterator
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGES_PENDING, add_command
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.grouping import grouped
lazy from kbootstrap.operations.reset.reset import Reset, ResetSummary
lazy from kbootstrap.operations.runner.proposal import Proposal


def register(app: typer.Typer) -> None:
    add_command(app, reset, exits=(CHANGES_PENDING, 4, 5, 6, 7))


def reset(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    limit: options.Limit = None,
    keep_data: Annotated[
        bool,
        typer.Option(
            "--keep-data",
            help="Keep the volumes, and move etcd's data, keys and backups to /var/backups/kbootstrap.",
        ),
    ] = False,
    packages: Annotated[
        bool, typer.Option("--packages", help="Also remove the OS packages that kbootstrap installed.")
    ] = False,
    yes: options.Yes = False,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    json_: options.Json = False,
) -> int:
    """Remove the cluster and all its data from the hosts.

    Lists the data that it deletes, asks for confirmation, and reports what is left. Your own files beside
    that data, and volumes on a shared file system, stay.
    """
    cluster = options.load(inventory, prompts=not (yes or dry_run))
    operation = Reset(cluster, tuple(limit or ()), keep_data, packages)
    screen = Screen(dry_run=dry_run, verbose=verbose, json_=json_)

    def show(proposal: Proposal[ResetSummary]) -> None:
        for warning in _warnings(operation, proposal) if proposal.plan.changes else ():
            screen.print(warning)

    outcome = screen.operate(f"reset {cluster.name}", cluster, operation, yes=yes, show=show)
    if dry_run:
        return screen.report(outcome)
    changes, summary = outcome.plan.changes, outcome.summary
    if json_:
        data = {"losses": outcome.plan.losses, "kept": outcome.plan.kept}
        typer.echo(json.dumps({"changes": changes, "untouched": summary.untouched, "left": summary.leftovers, **data}))
    else:
        _print_outcome(summary, changes, screen.console)
    return 0


def _warnings(operation: Reset, proposal: Proposal[ResetSummary]) -> Iterator[str]:
    touched = [name for name in operation.names if name not in proposal.summary.untouched]
    cluster = proposal.run.cluster  # a restored copy may have its original's names, but not its addresses
    hosts = ", ".join(f"{name} ({cluster.host(name).address})" for name in touched)
    yield f"This removes the cluster [bold]{escape(proposal.run.identity.name)}[/] from {escape(hosts)}."
    if not operation.keep_data:
        yield "With --keep-data, it keeps etcd's data, the keys, the backups and the volumes."
    if not operation.is_whole:
        yield "The rest of the cluster will still list these hosts as nodes and etcd members."


def _print_outcome(done: ResetSummary, changes: int, console: Output) -> None:
    if done.untouched:
        console.print(f"Nothing to remove on {', '.join(done.untouched)}.", markup=False)
    console.print(f"{pluralize(changes, 'change')}.")
    hosts_of: dict[str, list[str]] = {}
    for host, leftovers in done.leftovers.items():
        for leftover in leftovers:
            hosts_of.setdefault(leftover, []).append(host)
    for hosts, same in grouped(hosts_of, lambda leftover: ", ".join(hosts_of[leftover])).items():
        console.print("\n  ".join((f"Left on {hosts}:", *same)), markup=False)
    if done.backups:
        console.print(
            f"`backup list` no longer shows the hosts' backups. To restore one, copy {done.backups} from an etcd host"
            " to this machine, and run `kbootstrap restore --from DIRECTORY --identity KEY_FILE`.",
            markup=False,
        )
