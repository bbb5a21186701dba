"""The `recover` command: rebuild etcd from a surviving member after its quorum is lost."""

import json
from contextlib import ExitStack
from typing import TYPE_CHECKING, Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.bundle import BundleOptions
from kbootstrap.cli.arguments.option_groups import expand_options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.staged_screen import StagedScreen
from kbootstrap.cli.commands.verify import run_verification
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.errors import CheckFailed

if TYPE_CHECKING:
    from kbootstrap.workflows.restore.recover import PreparedRecovery


def register(app: typer.Typer) -> None:
    add_command(app, expand_options(recover), exits=(CHANGES_PENDING, *CHANGE_EXITS))


def recover(
    source: BundleOptions,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    without: Annotated[
        list[str] | None,
        typer.Option("--without", metavar="HOST", help="Abandon this host, which is lost for good (repeatable)."),
    ] = None,
    survivor: Annotated[
        str | None, typer.Option("--from", metavar="HOST", help="Use this host's etcd data instead of the newest.")
    ] = None,
    verify: options.Verify = True,
    yes: options.Yes = False,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    json_: options.Json = False,
) -> int:
    """Recover from a lost etcd quorum, without a backup.

    Starts a new etcd cluster from the newest data on any member. Refuses while there is a quorum, or a lost host
    responds. Runs all checks and asks for confirmation first.
    """
    from kbootstrap.engine.lock import new_owner  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.restore import recover as recovery  # noqa: PLC0415

    cluster = source.apply_to(options.load(inventory, prompts=not (yes or dry_run)))
    screen = StagedScreen(dry_run=dry_run, verbose=verbose, json_=json_)
    screen.title = "recover"
    order = recovery.RecoverOptions(tuple(dict.fromkeys(without or ())), survivor, dry_run)
    with ExitStack() as stack:
        with screen.stage():
            ready = stack.enter_context(recovery.prepare_recovery(cluster, order, new_owner("recover"), screen.emit))
        for line in _summary(ready, dry_run=dry_run):
            screen.print(line)
        if dry_run:
            return screen.preview(ready, "restore")
        seconds = screen.confirm_and_run(cluster.name, lambda: recovery.recover(ready), ask=not yes)
    record, advice = ready.record, _advice(ready)
    if json_:
        result = {"survivor": record.survivor, "members": record.members, "without": ready.without, "advice": advice}
        typer.echo(json.dumps({"event": "Recovered", "cluster": cluster.name, "seconds": round(seconds, 2), **result}))
    screen.print(f"Cluster [bold]{escape(cluster.name)}[/] recovered from {record.survivor} in {seconds:.1f} s.")
    passed = not verify or run_verification(ready.cluster, json_=json_)
    for line in advice:
        screen.print(escape(line))
    return 0 if passed else CheckFailed.exit_code


def _summary(ready: "PreparedRecovery", *, dry_run: bool) -> list[str]:
    """Return the lines of Rich markup that say what the recovery does."""
    record = ready.record
    lines = [escape(survivor.describe()) for survivor in ready.survivors]
    if not ready.survivors:
        lines.append(f"Resuming the recovery that started at {record.began}.")
    elif dry_run:
        lines.append("A dry run does not check this data for damage.")
    lines.append(f"etcd starts as a new cluster on {', '.join(record.members)}, with [bold]{record.backup}[/].")
    if ready.survivors:
        lines.append(f"[bold red]Writes that had not reached {record.survivor} will be lost.[/]")
    lines.append(f"The old data stays on the hosts, in {record.aside}.")
    if ready.without:
        lines.append(
            f"[bold red]Abandoned: {', '.join(ready.without)}.[/] They do not respond, but neither would hosts behind a"
            " network partition. Continue only if they are powered off: their pods are started elsewhere."
        )
    return lines


def _advice(ready: "PreparedRecovery") -> list[str]:
    """Return the steps that lead back to the hosts in the inventory; empty if none was abandoned."""
    if not ready.without:
        return []
    hosts, has, wanted = ", ".join(ready.without), len(ready.record.members), len(ready.inventory.etcd_members)
    return [
        f"etcd has {pluralize(has, 'member')}. To get back to {wanted}:" if has < wanted else f"To replace {hosts}:",
        f"  1. Install a fresh operating system on {hosts}, or on new machines. Do not boot the old disks on this"
        " network: they still hold the old cluster.",
        "  2. Update their addresses in the inventory if needed, and accept their SSH host keys (`kbootstrap preflight`"
        " shows how).",
        "  3. Run `kbootstrap up`.",
    ]
