"""The `adopt` command: take over a kubeadm cluster."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.grouping import grouped, named
from kbootstrap.private import private_dir
lazy from kbootstrap.layouts.comparison import ABSENT
lazy from kbootstrap.operations.adoption.adopt import Adopt, AdoptionSummary
lazy from kbootstrap.operations.adoption.undo import UndoAdoption
lazy from kbootstrap.operations.runner.proposal import Outcome, Proposal

LAST_STEP = (
    "Last step, which cannot be undone: the inventory is replaced, kube-proxy becomes a systemd unit, CoreDNS is rolled"
    " over to kbootstrap's, `up` runs, and a backup is taken."
)


def register(app: typer.Typer) -> None:
    add_command(app, adopt, exits=(CHANGES_PENDING, *CHANGE_EXITS))


def adopt(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    limit: options.Limit = None,
    discard: Annotated[
        list[str] | None, typer.Option(metavar="DAEMON:NAME", help="Leave out this setting of kubeadm (repeatable).")
    ] = None,
    undo: Annotated[bool, typer.Option("--undo", help="Hand the hosts back to kubeadm.")] = False,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.Yes = False,
    json_: options.Json = False,
) -> int:
    """Take over a kubeadm cluster in place.

    One host at a time, with the same version, keys and data. With --limit, it stops before the last step, until which
    --undo hands hosts back.
    """
    options.require_file(inventory)
    cluster, screen = options.load(inventory, foreign=True), Screen(dry_run=dry_run, verbose=verbose, json_=json_)
    if undo:
        return screen.report(screen.operate(f"adopt --undo {cluster.name}", cluster, UndoAdoption(tuple(limit or ()))))
    has_stages, lists_last = False, dry_run and not json_  # else the long plan would scroll the differences away

    def show(proposal: Proposal[AdoptionSummary]) -> None:
        nonlocal has_stages
        adoption = proposal.summary
        for line in () if lists_last else _differences(adoption):
            screen.print(line)
        if not (has_stages := bool(proposal.stages)):
            screen.print(f"Nothing to adopt: no host of {escape(cluster.name)} belongs to kubeadm.")
        elif adoption.inventory and not (yes or dry_run or limit):
            screen.print(f"kbootstrap takes over all hosts; `kbootstrap adopt --dry-run` shows how. {LAST_STEP}")

    with private_dir() as scratch:
        operation = Adopt(inventory, scratch, tuple(limit or ()), tuple(discard or ()))
        outcome = screen.operate(f"adopt {cluster.name}", cluster, operation, yes=yes, show=show)
    adoption = outcome.summary
    code = screen.report(outcome if verbose or json_ else _without_diffs(outcome), inventory=adoption.inventory)
    if dry_run:
        if adoption.inventory and not limit:
            screen.print(f"{LAST_STEP} The new inventory:\n{escape(adoption.inventory)}")
        for line in _differences(adoption):
            screen.print(line)
    elif adoption.inventory and limit:
        left = f"kubeadm still has {named(adoption.remaining)}" if adoption.remaining else "The last step remains"
        screen.print(f"{escape(left)}. `kbootstrap adopt` continues; `kbootstrap adopt --undo` goes back.")
    elif has_stages:
        screen.print(f"kbootstrap manages [bold]{escape(cluster.name)}[/]. Do not run kubeadm on its hosts any more.")
    return code


def _differences(adoption: AdoptionSummary) -> Iterator[str]:
    """Yield the settings that change, by daemon and hosts, and the files that the inventory lacks."""
    if adoption.differences:
        yield "[bold]Settings that change[/] (~ changed, - dropped, + added); the inventory takes precedence:"
    for (daemon, hosts), rows in sorted(
        grouped(adoption.differences, lambda difference: (difference.daemon, difference.hosts)).items()
    ):
        yield f"[bold]{daemon}[/]{f' on {escape(named(hosts))}' if hosts else ''}"
        for row in sorted(rows, key=lambda difference: (difference.before == ABSENT, difference.after == ABSENT)):
            sign = "+" if row.before == ABSENT else "-" if row.after == ABSENT else "~"
            values = " -> ".join(value for value in (row.before, row.after) if value != ABSENT)
            yield escape(f"  {sign} {row.setting}: {values}")
    if adoption.unmanaged:
        yield "[bold]Files that stay in use[/], but are not in the inventory, so new hosts lack them:"
    for path, same in grouped(adoption.unmanaged, lambda entry: entry[1]).items():
        yield escape(f"  {path} on {named(host for host, _ in same)}")


def _without_diffs(outcome: Outcome[AdoptionSummary]) -> Outcome[AdoptionSummary]:
    """Return the outcome without its diffs, which have some 700 lines for each host."""
    plan = outcome.plan
    tasks = (replace(task, changes=tuple(replace(change, diff="") for change in task.changes)) for task in plan.tasks)
    return replace(outcome, plan=replace(plan, tasks=tuple(tasks)))
