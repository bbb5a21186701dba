"""`node`: take hosts out of service and back, replace them, or remove them permanently."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.bundle import BundleOptions
from kbootstrap.cli.arguments.option_groups import expand_options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command, add_hint
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.commands.verify import run_verification
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import CheckFailed, InvalidInput
from kbootstrap.events import ignore

if TYPE_CHECKING:
    from kbootstrap.engine.plan import Plan
    from kbootstrap.events import Sink
    from kbootstrap.model.cluster import Cluster
    from kbootstrap.workflows.nodes.assessment import NodeAssessment, NodeRequest

Names = Annotated[list[str], typer.Argument(metavar="NAME", help="Host names, as in the inventory.")]
Name = Annotated[str, typer.Argument(metavar="NAME", help="A host name, as in the inventory.")]


def register(app: typer.Typer) -> None:
    node = typer.Typer(name="node", help="Drain, resume, replace or remove hosts.", no_args_is_help=True)
    add_command(node, drain, exits=(CHANGES_PENDING, *CHANGE_EXITS))
    add_command(node, expand_options(resume), exits=(CHANGES_PENDING, *CHANGE_EXITS))
    add_command(node, expand_options(replace), exits=(CHANGES_PENDING, *CHANGE_EXITS))
    add_command(node, remove, exits=(CHANGES_PENDING, *CHANGE_EXITS))
    add_hint(node, "add", "add the host to the inventory, then run `kbootstrap up`")
    add_hint(node, "delete", "`kbootstrap node remove` removes a host from the cluster")
    app.add_typer(node)


def drain(
    name: Name,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    force: options.Force = False,
    delete_emptydir_data: options.DeleteEmptydirData = False,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.IgnoredYes = False,
    json_: options.Json = False,
) -> int:
    """Take a host out of service for maintenance.

    Its pods, VIPs and API clients move to other hosts. It stays out, also after a reboot, until `node resume`.
    """
    from kbootstrap.workflows.guards.blockers import AllowedLosses  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.nodes.drain import drain as workflow  # noqa: PLC0415

    cluster, allowed = options.load(inventory), AllowedLosses(force, delete_emptydir_data)
    screen = Screen(dry_run=dry_run, verbose=verbose, json_=json_)
    code = screen.run(f"node drain {name}", lambda emit: workflow(cluster, name, allowed, emit, dry_run=dry_run))
    if not dry_run:
        screen.print(f"[bold]{name}[/] may be shut down. `kbootstrap node resume {name}` returns it to service.")
    return code


def resume(
    source: BundleOptions,
    name: Name,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.IgnoredYes = False,
    json_: options.Json = False,
) -> int:
    """Return a drained host to service.

    The host first catches up with the inventory, including the Kubernetes version, and must pass its health checks.
    """
    from kbootstrap.workflows.nodes.resume import resume as workflow  # noqa: PLC0415 - heavy; not for --help

    cluster = source.apply_to(options.load(inventory))
    screen = Screen(dry_run=dry_run, verbose=verbose, json_=json_)
    code = screen.run(f"node resume {name}", lambda emit: workflow(cluster, name, emit, dry_run=dry_run))
    if not dry_run:
        screen.print(f"[bold]{name}[/] is in service.")
    return code


def replace(
    source: BundleOptions,
    names: Names,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    force: Annotated[
        bool, typer.Option("--force", help="Also replace a running host: it is removed and wiped first.")
    ] = False,
    delete_emptydir_data: options.DeleteEmptydirData = False,
    yes: options.Yes = False,
    verify: options.Verify = True,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    json_: options.Json = False,
) -> int:
    """Replace a lost host with a fresh machine.

    The host's etcd member is also replaced. After a failure, run it again to resume.
    """
    from kbootstrap.workflows.guards.blockers import AllowedLosses  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.nodes.assessment import NodeRequest  # noqa: PLC0415
    from kbootstrap.workflows.nodes.replace import replace as workflow  # noqa: PLC0415

    cluster = source.apply_to(options.load(inventory, prompts=not (yes or dry_run)))
    order = NodeRequest(tuple(dict.fromkeys(names)), force=force, allowed=AllowedLosses(force, delete_emptydir_data))
    if pending := _confirm_and_run(
        cluster, order, workflow, Screen(dry_run=dry_run, verbose=verbose, json_=json_), ask=not yes
    ):
        return pending
    return 0 if not verify or run_verification(cluster, json_=json_) else CheckFailed.exit_code


def remove(
    names: Names,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    gone: Annotated[bool, typer.Option("--gone", help="The host is permanently lost: do not wait for it.")] = False,
    keep_inventory: Annotated[
        bool, typer.Option("--keep-inventory", help="Do not remove the hosts from the inventory afterward.")
    ] = False,
    force: options.Force = False,
    delete_emptydir_data: options.DeleteEmptydirData = False,
    yes: options.Yes = False,
    verify: options.Verify = True,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    json_: options.Json = False,
) -> int:
    """Remove hosts from the cluster and reset them.

    The hosts are also removed from etcd and the inventory. After a failure, run it again to resume.
    """
    from kbootstrap.workflows.guards.blockers import AllowedLosses  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.nodes.assessment import NodeRequest  # noqa: PLC0415
    from kbootstrap.workflows.nodes.remove import remove as workflow  # noqa: PLC0415

    if not keep_inventory:
        options.require_file(inventory, options.KEEP_HINT)
    cluster = options.load(inventory, prompts=not (yes or dry_run))
    order = NodeRequest(
        tuple(dict.fromkeys(names)), removes=True, gone=gone, allowed=AllowedLosses(force, delete_emptydir_data)
    )
    rest = order.remaining_cluster(cluster)
    written = tuple(host.name for host in order.hosts(cluster))
    text = None if inventory == options.STDIO else _inventory_without(inventory, written)
    screen = Screen(dry_run=dry_run, verbose=verbose, json_=json_)
    if pending := _confirm_and_run(cluster, order, workflow, screen, ask=not yes):
        return pending
    if written and not keep_inventory:
        _write_inventory(inventory, text, written, screen)
    return 0 if not verify or run_verification(rest, json_=json_) else CheckFailed.exit_code


def _confirm_and_run(
    cluster: "Cluster",
    order: "NodeRequest",
    workflow: "Callable[[Cluster, NodeAssessment, Sink], Plan]",
    screen: Screen,
    *,
    ask: bool,
) -> int:
    """Assess, confirm and run a node removal or replacement. Return 0, or the exit code of a dry run."""
    from kbootstrap.workflows.nodes.assessment import connect_and_assess  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.nodes.preview import preview_request  # noqa: PLC0415

    with show_progress(Output(stderr=True), f"looking at {cluster.name}"):
        case = connect_and_assess(cluster, order).require()
    _show_steps(cluster, case, screen)
    if ask and not screen.dry_run:
        typer.confirm("Continue?", abort=True, err=screen.json_)
    apply = preview_request if screen.dry_run else workflow
    title = f"node {'remove' if order.removes else 'replace'} {', '.join(order.names)}"
    return screen.run(title, lambda emit: apply(cluster, case, emit))


def _show_steps(cluster: "Cluster", case: "NodeAssessment", screen: Screen) -> None:
    addresses = {host.name: str(host.address) for host in cluster.hosts}
    if (stacked := case.request.after_etcd_move(cluster)) is not cluster:
        screen.print(f"First, etcd moves to {escape(', '.join(host.name for host in stacked.etcd_members))}.")
    for name in case.sequence:
        where = addresses.get(name, "not in the inventory")
        screen.print(f"[bold]{escape(name)}[/] ({where}): {'; '.join(_steps(cluster, case, name))}.")
    screen.print("Then the inventory is applied to the hosts, as with `up`.")
    for lost in case.lost_claims:
        screen.print(f"[yellow]Warning: {escape(str(lost))}.[/]")
    for name, reason in case.skipped_workers.items():
        screen.print(f"[yellow]{escape(name)} is skipped: {escape(reason)}[/]")


def _steps(cluster: "Cluster", case: "NodeAssessment", name: str) -> list[str]:
    """Return a phrase for each step of removing or replacing the host `name`."""
    order = case.request
    steps = []
    if name in case.alive and not order.gone:
        steps += ["its clients and pods are moved to other hosts"]
    steps += [f"etcd member {member.id:x} is removed" for member in case.leaving if member.host == name]
    if name in case.alive:
        steps += ["everything kbootstrap installed is removed"]
    if name in case.nodes_to_delete(cluster):
        steps += ["its node is deleted"]
    if order.removes:
        return [*steps, "the cluster continues without it"]
    joins = " and joins etcd" if cluster.host(name).is_etcd else ""
    return [*steps, f"the machine at its address replaces it{joins}"]


def _inventory_without(inventory: Path, names: tuple[str, ...]) -> str | None:
    """Return the inventory text without these hosts, or None if the user has to edit it manually.

    Raises InvalidInput if the remaining inventory is invalid.
    """
    from kbootstrap.model.load import load_document  # noqa: PLC0415
    from kbootstrap.model.yaml.document import parse_document  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.model.yaml.edit_hosts import without_hosts  # noqa: PLC0415

    try:
        text = without_hosts(inventory, names)
    except InvalidInput:
        return None
    try:
        load_document(parse_document(text, inventory), environ=os.environ, known=None, local=False, emit=ignore)
    except InvalidInput as error:
        raise InvalidInput(
            f"without {', '.join(names)} the inventory would not be valid; nothing was changed",
            error.problems,
            hint="remove more hosts in the same command, or replace a lost host: `kbootstrap node replace`",
        ) from error
    return text


def _write_inventory(inventory: Path, text: str | None, names: tuple[str, ...], screen: Screen) -> None:
    """Save the inventory `text`, which omits the removed hosts. A failure only warns: they have left the cluster."""
    from kbootstrap.model.yaml.edit import replace_text  # noqa: PLC0415

    gone = ", ".join(names)
    try:
        if text is None:
            raise InvalidInput(
                f"{inventory} does not list {gone} on separate lines, so it cannot be edited automatically"
            )
        replace_text(inventory, text)
    except InvalidInput as error:
        Output(stderr=True).print(f"warning: {error}; remove {gone} from it manually", markup=False)
        return
    screen.print(f"Removed {escape(gone)} from {escape(str(inventory))}.")
