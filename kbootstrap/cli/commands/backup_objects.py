"""`backup kubectl` and `backup diff`, and the plan of `restore --namespace`: single objects in a backup."""

import json
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGES_PENDING
from kbootstrap.cli.commands.backup_recovery import BackupId, ExportedKeys, Identity, Origin, To, require_identity
from kbootstrap.cli.commands.screen import DIFF_STYLES, LOSES_DATA, Screen, show_losses
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import CheckFailed, KbootstrapError
from kbootstrap.grouping import grouped, named
from kbootstrap.table import Column, Table
lazy from kbootstrap.backups.archives.finding import BackupSelection
lazy from kbootstrap.backups.archives.lines import with_hosts_lineage
lazy from kbootstrap.backups.archives.opening import open_backup
lazy from kbootstrap.backups.archives.targets import target_sources
lazy from kbootstrap.backups.objects import backup as workflow
lazy from kbootstrap.backups.objects.api import Key
lazy from kbootstrap.backups.objects.diff import diff_backup
lazy from kbootstrap.backups.objects.readiness import Workload
lazy from kbootstrap.backups.objects.scope import Scope
lazy from kbootstrap.backups.serving.serve import scratch_apiserver, scratch_etcd
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.operations.restore.objects import ObjectRestore, RestoredObjects
lazy from kbootstrap.operations.runner.proposal import Proposal

Namespaces = Annotated[
    list[str] | None, typer.Option("--namespace", "-n", metavar="NAME", help="Only this namespace (repeatable).")
]
Objects = Annotated[
    list[str] | None,
    typer.Option("--object", metavar="KIND/NAME", help="Only this object and what it owns (repeatable)."),
]

NAMES_SHOWN = 3
"""Skipped objects that are named for each reason, without --verbose."""
_CHANGE_STYLES = {"deleted": "red", "created": "green", "changed": "yellow"}


def kubectl(
    arguments: Annotated[list[str] | None, typer.Argument(metavar="-- ARGUMENTS", help="kubectl's arguments.")] = None,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    backup: Annotated[str, typer.Option("--backup", metavar="ID|latest", help="Backup ID.")] = "latest",
    identity: Identity = None,
    origin: Origin = None,
    to: To = None,
    keys: ExportedKeys = None,
) -> int:
    """Run kubectl against a backup, read-only.

    Example: kbootstrap backup kubectl --to 14:02 -- get deploy -n shop. Once kubectl runs, its exit code is returned.
    """
    workflow.require_kubectl_arguments(arguments or ())
    cluster, key, console = (
        options.load(inventory, foreign=True),
        require_identity(identity),
        Output(stderr=True, aside=True),
    )
    with ExitStack() as stack:
        with show_progress(console, f"backup kubectl {cluster.name}") as emit, target_sources(cluster, emit) as targets:
            selection = BackupSelection(key, backup, origin, targets, keys, to)
            opened = stack.enter_context(open_backup(with_hosts_lineage(cluster, origin), selection, emit))
            binary = workflow.find_kubectl(cluster, opened, emit)
            etcd = stack.enter_context(scratch_etcd(cluster, opened, emit))
            port = scratch_apiserver(etcd, emit).access.port
        console.print(f"The cluster at {opened.describe()}:", markup=False)
        return workflow.run_kubectl(binary, arguments or (), port, etcd.pki.kubernetes)


def diff(
    backup: BackupId = "latest",
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    identity: Identity = None,
    origin: Origin = None,
    to: To = None,
    keys: ExportedKeys = None,
    namespaces: Namespaces = None,
    objects: Objects = None,
    json_: options.Json = False,
) -> int:
    """Show which objects have changed since a backup.

    Values of Secrets are masked. Status, events, leases and objects that controllers generate are left out. Exits with
    2 if there are differences, and with 1 if a kind could not be compared.
    """
    scope = Scope(tuple(namespaces or ()), tuple(objects or ()))
    cluster, key = options.load(inventory, foreign=True), require_identity(identity)
    with (
        show_progress(Output(stderr=True), f"backup diff {cluster.name}") as emit,
        target_sources(cluster, emit) as targets,
    ):
        selection = BackupSelection(key, backup, origin, targets, keys, to)
        moment, differences, unreadable = diff_backup(with_hosts_lineage(cluster, origin), selection, scope, emit)
    if json_:
        values = [{**_key_value(entry.key), "change": entry.change, "diff": entry.diff} for entry in differences]
        typer.echo(json.dumps({"backup": moment, "differences": values, "unreadable": unreadable}))
    else:
        console = Output()
        for difference in differences:
            console.print(
                f"{difference.change} {difference.key}", style=_CHANGE_STYLES[difference.change], markup=False
            )
            for line in difference.diff.splitlines():
                console.print(f"    {line}", style=DIFF_STYLES.get(line[:1]), markup=False)
        for problem in unreadable:
            console.print(f"not compared: {problem}", style="yellow", markup=False)
        console.print(f"{pluralize(len(differences), 'difference')} since {moment}.", markup=False)
    return 1 if unreadable else CHANGES_PENDING if differences else 0


def restore_objects(
    cluster: Cluster, operation: ObjectRestore, screen: Screen, *, yes: bool, allow_data_loss: bool = False
) -> int:
    """Run a restore of objects or its dry run, print the result, and return the exit code."""
    shown: list[RestoredObjects] = []

    def show(proposal: Proposal[RestoredObjects]) -> None:
        shown.append(proposal.summary)
        show_object_plan(proposal.summary, screen)

    try:
        outcome = screen.operate(
            "restore of objects", cluster, operation, yes=yes, show=show, allow_data_loss=allow_data_loss
        )
    except KbootstrapError:  # damaged files are reported last
        for restore in shown:
            show_workloads(restore.workloads or (), screen)
        raise
    plan, restore = outcome.plan, outcome.summary
    value = object_plan_value(restore) | {"losses": plan.losses, "withheld": plan.skipped_losses}
    if screen.dry_run:
        is_incomplete = _show_recreated_claims(restore, screen)
        typer.echo(json.dumps(value) if screen.json_ else "Dry run: nothing was changed.")
        return CHANGES_PENDING if restore.changes or is_incomplete else 0
    if screen.json_:
        event = {"event": "Restored", "cluster": cluster.name, "seconds": round(screen.seconds, 2)}
        typer.echo(json.dumps({**event, **value, "workloads": workloads_value(restore.workloads or ())}))
    else:
        if restore.changes:
            Output(aside=True).print(screen.timings.table())
            screen.print(f"Restored {pluralize(restore.changes, 'object')} in {screen.seconds:.1f} s.")
        show_losses("Skipped to avoid data loss; to apply, add --allow-data-loss:", plan.skipped_losses, screen.console)
        show_workloads(restore.workloads or (), screen)
    is_incomplete = _show_recreated_claims(restore, screen)
    code = judge_workloads(restore.workloads, screen) if operation.wait else 0
    return code or (CHANGES_PENDING if plan.skipped_losses or is_incomplete else 0)


def _show_recreated_claims(restore: RestoredObjects, screen: Screen) -> bool:
    """Say which claims do not get their data, which their ready workloads would hide. Return whether there are any."""
    if claims := [f"{step.key.namespace}/{step.key.name}" for step in restore.steps if step.hides_data]:
        screen.print(
            f"[bold red]NOT RESTORED: the data of claims that have another volume now: {escape(named(claims))}.[/]"
            " To replace a claim's data with the backup's, scale its workload to 0, delete the claim, restore again,"
            " and scale the workload up."
        )
    return bool(claims)


def judge_workloads(workloads: Sequence[Workload] | None, screen: Screen) -> int:
    """Return the exit code for the workloads after a restore (None: they could not be read), and explain a failure."""
    missed = [workload for workload in workloads or () if workload.is_missed]
    if workloads is None:
        problem = "the state of the workloads is unknown. Check them with `kubectl get pods --all-namespaces`"
    elif missed:
        is_known = missed[0].was_ready is not None
        problem = (
            f"{pluralize(len(missed), 'workload')} {'that the backup has as ready ' * is_known}did not become ready:"
            f" {named([str(workload.key) for workload in missed])}."
            f" Look for the cause with `kubectl -n {missed[0].key.namespace} get events` and in the pods' logs"
        )
    else:
        return 0
    screen.print(f"[bold red]The data is restored, but {escape(problem)}.[/] Do not repeat the restore for this.")
    return CheckFailed.exit_code


def show_workloads(workloads: Sequence[Workload], screen: Screen) -> None:
    """Print which workloads are ready, and why the others are not. With --json, see `workloads_value`."""
    if screen.json_ or not workloads:
        return
    table = Table("workload", "ready", Column("note", prose=True))
    for workload in sorted(workloads, key=lambda workload: bool(workload.reason)):
        is_as_before = bool(workload.reason) and not workload.is_missed
        color = "yellow" if is_as_before else "red" if workload.reason else "green"
        table.row(
            str(workload.key),
            (f"{workload.ready}/{workload.wanted}", color),
            workload.reason + ("; not ready in the backup either" if is_as_before else ""),
        )
    screen.console.print(table)
    screen.print(
        f"[bold]{sum(not state.reason for state in workloads)} of {pluralize(len(workloads), 'workload')} ready.[/]"
    )


def workloads_value(workloads: Sequence[Workload]) -> list[dict[str, object]]:
    """Return the state of workloads as a JSON value."""
    return [
        {**_key_value(workload.key), "ready": workload.ready, "wanted": workload.wanted, "reason": workload.reason}
        | {"was_ready": workload.was_ready}
        for workload in workloads
    ]


def show_object_plan(restore: RestoredObjects, screen: Screen) -> None:
    """Print what a restore of objects will do, in order. With --json, the prompt's stream is standard error."""
    console = Output(stderr=screen.json_)
    console.print(f"From [bold]{escape(restore.moment)}[/]:")
    listed = [step for step in restore.steps if step.action != "skip" or step.warning]
    table = Table("action", "object", Column("note", prose=True))
    for step in listed:
        table.row(step.action, str(step.key), (step.note, "yellow" if step.warning else ""))
    if listed:
        console.print(table)
    skipped = (step for step in restore.steps if step.action == "skip" and not step.warning)
    for reason, steps in grouped(skipped, lambda step: step.note).items():
        names = [str(step.key) for step in (steps if screen.verbose else steps[:NAMES_SHOWN])]
        more = f" and {len(steps) - len(names)} more" if len(steps) > len(names) else ""
        console.print(f"Skipped ({reason}): {', '.join(names)}{more}", markup=False)
    for volume in restore.volumes:
        console.print(volume.describe(), style=None if volume.exists or volume.backup else "yellow", markup=False)
    if restore.on_request:
        console.print("Restored only if named. For those that you want, also run this command with their options:")
        typer.echo(f"  {restore.on_request}", err=screen.json_)
    deletions = "" if restore.losses else " Nothing is deleted."
    console.print(f"[bold]{pluralize(restore.changes, 'object')} to restore.[/]{deletions}")
    show_losses(LOSES_DATA, restore.losses, console)


def object_plan_value(restore: RestoredObjects) -> dict[str, object]:
    """Return the plan of a restore of objects as a JSON value."""
    return {
        "backup": restore.moment,
        "changes": restore.changes,
        "objects": [
            {**_key_value(step.key), "action": step.action, "note": step.note, "warning": step.warning}
            for step in restore.steps
        ],
        "volumes": [volume.describe() for volume in restore.volumes],
    }


def _key_value(key: Key) -> dict[str, str]:
    return {"group": key.group, "kind": key.kind, "namespace": key.namespace, "name": key.name}
