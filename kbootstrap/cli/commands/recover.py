"""The `recover` command: rebuild etcd from a surviving member after its quorum is lost."""

from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import completion, options
from kbootstrap.cli.arguments.bundle import BundleOptions
from kbootstrap.cli.arguments.option_groups import expand_options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.restore import RestoreScreen
from kbootstrap.cli.commands.verify import verify_repair
from kbootstrap.cli.terminal.formatting import pluralize
lazy from kbootstrap.layouts.catalogue import layout_of
lazy from kbootstrap.operations.restore.recover import Recover, RecoverySummary


def register(app: typer.Typer) -> None:
    add_command(app, expand_options(recover), exits=(CHANGES_PENDING, *CHANGE_EXITS))


def recover(
    source: BundleOptions,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    without: Annotated[
        list[str] | None,
        typer.Option(
            "--without",
            metavar="HOST",
            help="Abandon this host, which is lost for good (repeatable).",
            autocompletion=completion.hosts,
        ),
    ] = None,
    survivor: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="HOST",
            help="Use this host's etcd data instead of the newest.",
            autocompletion=completion.hosts,
        ),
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
    cluster = source.apply_to(options.load(inventory, prompts=not (yes or dry_run), foreign=True))
    screen = RestoreScreen(dry_run=dry_run, verbose=verbose, json_=json_)

    def show(recovery: RecoverySummary) -> None:
        for line in _summary(recovery, dry_run=dry_run):
            screen.print(line)

    outcome = screen.replace_data(cluster, Recover(tuple(dict.fromkeys(without or ())), survivor), show, yes=yes)
    recovery = outcome.summary
    if dry_run:
        return screen.report(outcome)
    record, advice = recovery.record, _advice(recovery, len(cluster.etcd_members), layout_of(cluster).tool)
    text = f"Cluster [bold]{escape(cluster.name)}[/] recovered from {record.survivor} in {screen.seconds:.1f} s."
    result = {"survivor": record.survivor, "members": record.members, "without": recovery.without, "advice": advice}
    screen.show_result("Recovered", cluster, text, **result)
    code = verify_repair(outcome.run.cluster, outcome.run, json_=json_) if verify else 0
    for line in advice:
        screen.print(escape(line))
    return code


def _summary(recovery: RecoverySummary, *, dry_run: bool) -> list[str]:
    """Return the lines of Rich markup that say what the recovery does."""
    record = recovery.record
    lines = [escape(survivor.describe()) for survivor in recovery.survivors]
    if not recovery.survivors:
        return [f"Resuming the recovery that started at {record.began}. etcd keeps its current data."]
    if (earlier := recovery.earlier) and record.attempt and earlier.record.survivor:
        lines.append(f"Resuming the recovery that started at {earlier.record.began}.")
    elif earlier and record.attempt and earlier.with_previous_data:
        lines.append(f"This gives up the restore of {escape(earlier.record.arguments)}, and uses the previous data.")
    if dry_run:
        lines.append("A dry run does not check this data for damage.")
    lines.append(f"etcd starts as a new cluster on {', '.join(record.members)}, with [bold]{record.backup}[/].")
    lines.append(f"[bold red]Writes that had not reached {record.survivor} will be lost.[/]")
    lines.append(f"The old data stays in etcd's data directory, as {record.aside}.")
    if recovery.without:
        lines.append(
            f"[bold red]Abandoned: {', '.join(recovery.without)}.[/] They do not respond, but neither would hosts"
            " behind a network partition. Continue only if they are powered off: their pods are started elsewhere."
        )
    return lines


def _advice(recovery: RecoverySummary, wanted: int, tool: str) -> list[str]:
    """Return the steps that lead back to the hosts in the inventory; empty if none was abandoned."""
    if not recovery.without:
        return []
    hosts, has = ", ".join(recovery.without), len(recovery.record.members)
    return [
        f"etcd has {pluralize(has, 'member')}. To get back to {wanted}:" if has < wanted else f"To replace {hosts}:",
        f"  1. Install a fresh operating system on {hosts}, or on new machines. Do not boot the old disks on this"
        " network: they still hold the old cluster.",
        "  2. Update their addresses in the inventory if needed, and accept their SSH host keys (`kbootstrap preflight`"
        " shows how).",
        f"  3. Add them with {tool}: see `kbootstrap manual kubeadm`." if tool else "  3. Run `kbootstrap up`.",
    ]
