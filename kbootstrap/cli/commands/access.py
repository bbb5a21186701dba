"""`kbootstrap access`: list and revoke the issued kubeconfigs."""

import json
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import add_command
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import CheckFailed
from kbootstrap.formats import to_value
from kbootstrap.table import Column, Table
lazy from kbootstrap.hosts.gather import with_short_timeout
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.operations.certificates.revocation import Revoke
lazy from kbootstrap.operations.runner.proposal import Operation
lazy from kbootstrap.operations.runner.runner import Operator, run_operation
lazy from kbootstrap.records.access.listing import UNRECORDED, list_kubeconfigs
lazy from kbootstrap.records.access.store import Records

STYLES = {"valid": "green", "revoking": "red", "unbound": "yellow", "irrevocable": "yellow"}


def register(app: typer.Typer) -> None:
    group = typer.Typer(name="access", no_args_is_help=True)
    add_command(group, list_, "list", exits=(4, 5, 7))
    add_command(group, revoke, exits=(4, 5, 7))
    app.add_typer(group)


def list_(
    inventory: options.Inventory = options.DEFAULT_INVENTORY, wide: options.Wide = False, json_: options.Json = False
) -> int:
    """Show who has which access until when.

    Lists the unexpired kubeconfigs. Exits with 7 if a revoked one may still work.
    """
    cluster = options.load(inventory)
    with show_progress(Output(stderr=True), f"access list {cluster.name}"):
        issued = list_kubeconfigs(cluster)
    records = issued.unexpired()
    unread = [host.name for host in cluster.control_planes if host.name not in issued.on_hosts]
    problems = [
        f"{record.user} is revoked, but still has permissions: run `kbootstrap access revoke {record.id}`"
        for record in records
        if issued.state(record) == "revoking"
    ]
    if issued.bindings is None:
        problems.append("the API does not respond, so the states are unconfirmed: see `kbootstrap status`")
    if json_:
        listed = [
            {**to_value(record), "identity": record.identity, "state": issued.state(record)} for record in records
        ]
        typer.echo(json.dumps({"kubeconfigs": listed, "problems": problems, "unread": unread}))
    else:
        console = Output()
        show(issued, console, wide=wide)
        for problem in problems:
            console.print(f"[red]✗[/] {escape(problem)}")
        if unread:
            console.print(f"[yellow]![/] the records on {', '.join(unread)} could not be read")
        console.print(f"Note: {UNRECORDED}.")
    return CheckFailed.exit_code if problems else 0


def show(issued: Records, console: Output, *, wide: bool = False) -> None:
    """Print a table of the unexpired kubeconfigs."""
    table = Table("ID", "user", "access", "state", "expires (UTC)", Column("issued by", drop=1), wide=wide)
    for record in issued.unexpired():
        access = "administrator" if record.admin else ", ".join(record.groups) or "own bindings"
        state = issued.state(record)
        state = "irrevocable" if state == "valid" and not record.revocable else state
        expires = record.expires[:16].replace("T", " ")
        table.row(record.id, record.user, access, (state, STYLES.get(state, "")), expires, record.issued_by)
    console.print(table if issued.unexpired() else "No unexpired kubeconfigs are recorded.")


def revoke(
    name: Annotated[str, typer.Argument(metavar="NAME", help="A user, for all their kubeconfigs, or the ID of one.")],
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    yes: options.IgnoredYes = False,
    json_: options.Json = False,
) -> int:
    """End a user's access at once.

    A revoked kubeconfig never works again; you can issue a new one for the same name. Exits with 7 if one of the
    user's kubeconfigs still works.
    """
    cluster = options.load(inventory, prompts=not yes)
    done = change_access("access revoke", cluster, Revoke(name))
    if json_:
        typer.echo(json.dumps(to_value(done)))
        return CheckFailed.exit_code if done.irrevocable else 0
    console = Output()
    for record in done.revoked:
        console.print(f"Revoked {record.id}, a kubeconfig of {record.user}.", markup=False)
    if done.revoked:
        console.print("Open watches and exec sessions go on; `kbootstrap certs renew --all` ends them by restarts.")
    elif not done.irrevocable:
        console.print("Nothing to revoke: the CA that signed it was replaced.")
    if done.revoked and done.unrecorded:
        hosts = ", ".join(done.unrecorded)
        console.print(f"[yellow]![/] not recorded on {hosts}: the next `kbootstrap up` does that")
        console.print("  If an apiserver runs there without etcd, it may still serve reads from its cache.")
    for record in done.irrevocable:
        text = f"{record.id} is irrevocable and works until {record.expires}, or until `kbootstrap rotate ca`"
        console.print(f"[red]✗[/] {escape(text)}")
    return CheckFailed.exit_code if done.irrevocable else 0


def change_access[S](command: str, cluster: Cluster, operation: Operation[S]) -> S:
    """Run an operation on kubeconfigs, with progress on standard error. Dead hosts are given up on quickly."""
    with show_progress(Output(stderr=True), f"{command} {cluster.name}") as emit:
        return run_operation(with_short_timeout(cluster), operation, Operator(emit)).summary
