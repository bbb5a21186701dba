"""The `restore` command: restore the cluster or single objects from a backup, or undo the last restore."""

import json
from collections.abc import Callable
from datetime import timedelta
from typing import TYPE_CHECKING, Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.bundle import BundleOptions
from kbootstrap.cli.arguments.invocation import RESUMED
from kbootstrap.cli.arguments.option_groups import expand_options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.backup_objects import Namespaces, Objects, object_plan_value, show_object_plan
from kbootstrap.cli.commands.backup_recovery import BackupId, ExportedKeys, Identity, Origin, To, require_identity
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.commands.verify import verify_repair
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Note
from kbootstrap.model.cluster import Cluster

if TYPE_CHECKING:
    from kbootstrap.workflows.backups.objects.restore import ObjectRestore
    from kbootstrap.workflows.backups.restore.restore import Restore
    from kbootstrap.workflows.backups.restore.undo import Undo
    from kbootstrap.workflows.operation.proposal import Operation, Outcome, Proposal
    from kbootstrap.workflows.operation.run import Run


def register(app: typer.Typer) -> None:
    add_command(app, expand_options(restore), exits=(CHANGES_PENDING, *CHANGE_EXITS, 9))


def restore(
    source: BundleOptions,
    backup: BackupId = "latest",
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    identity: Identity = None,
    origin: Origin = None,
    to: To = None,
    keys: ExportedKeys = None,
    namespaces: Namespaces = None,
    objects: Objects = None,
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="With --namespace or --object: also replace objects that exist.")
    ] = False,
    node: Annotated[
        str | None,
        typer.Option("--node", metavar="HOST", help="With --namespace or --object: restore volumes onto this node."),
    ] = None,
    without: Annotated[
        list[str] | None,
        typer.Option("--without", metavar="HOST", help="Abandon this host and restore without it (repeatable)."),
    ] = None,
    undo: Annotated[bool, typer.Option("--undo", help="Roll back to the data from before the last restore.")] = False,
    verify: options.Verify = True,
    yes: options.Yes = False,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    json_: options.Json = False,
) -> int:
    """Restore the cluster, namespaces or objects from a backup.

    Works on the original hosts or on new ones. Runs all checks and asks for confirmation first. With --namespace or
    --object, recreates only those objects, in the running cluster.
    """
    from kbootstrap.workflows.backups.archives.finding import BackupSelection  # noqa: PLC0415
    from kbootstrap.workflows.backups.objects.restore import ObjectRestore  # noqa: PLC0415
    from kbootstrap.workflows.backups.objects.scope import Scope  # noqa: PLC0415
    from kbootstrap.workflows.backups.restore.restore import Restore  # noqa: PLC0415
    from kbootstrap.workflows.backups.restore.undo import Undo  # noqa: PLC0415

    if (namespaces or objects) and (undo or without):
        raise InvalidInput("--undo and --without apply to the whole cluster, not to --namespace or --object")
    if (overwrite or node) and not (namespaces or objects):
        raise InvalidInput("--overwrite and --node need --namespace or --object")
    cluster = source.apply_to(
        options.load(inventory, prompts=not (yes or dry_run), foreign=bool(namespaces or objects))
    )
    screen, abandoned = RestoreScreen(dry_run=dry_run, verbose=verbose, json_=json_), tuple(without or ())

    def select() -> BackupSelection:
        return BackupSelection(require_identity(identity), backup, origin, keys=keys, to=to)

    if namespaces or objects:
        scope = Scope(tuple(namespaces or ()), tuple(objects or ()))
        return _restore_objects(cluster, ObjectRestore(select(), scope, overwrite, node), screen, yes=yes)
    if undo:
        undoing = Undo(abandoned)
        outcome = screen.replace_data(cluster, undoing, lambda: _show_undo(undoing, screen), yes=yes)
        result = "rolled back" if undoing.earlier else ""
    else:
        restoring = Restore(None if identity is None and RESUMED.get() else select(), abandoned)
        outcome = screen.replace_data(cluster, restoring, lambda: _show(restoring, screen), yes=yes)
        result = "" if restoring.completes else "restored"
    if dry_run:
        return screen.report(outcome)
    if result:
        screen.show_result(
            "Restored", cluster, f"Cluster [bold]{escape(cluster.name)}[/] {result} in {screen.seconds:.1f} s."
        )
    else:
        screen.report(outcome)
        screen.print("The unfinished operation has ended. This run has not replaced etcd's data.")
    return verify_repair(screen.run.cluster, screen.run, json_=json_) if verify and (result or not undo) else 0


class RestoreScreen(Screen):
    """The output that `restore` and `recover` share."""

    def replace_data(
        self, cluster: Cluster, operation: "Operation", show: Callable[[], None], *, yes: bool
    ) -> "Outcome":
        """Run an operation that replaces etcd's data. `show` says what it does."""
        from kbootstrap.workflows.backups.restore.stages import drained_hosts  # noqa: PLC0415
        from kbootstrap.workflows.operation.proposal import Prompt  # noqa: PLC0415 - heavy; not for --help

        def review(run: "Run", proposal: "Proposal") -> None:
            show()
            if proposal.prompt == Prompt.CLUSTER_NAME and (drained := drained_hosts(run)):
                self.warn(f"The maintenance of {', '.join(drained)} ends: all services start there, and pods return.")

        return self.operate(operation.request.kind.command, cluster, operation, yes=yes, show=review)

    def warn(self, text: str) -> None:
        """Print a warning in the summary, and with --json also as an event."""
        self.print(f"[yellow]{escape(text)}[/]")
        if self.json_:
            with self.progress("restore") as emit:
                emit(Note(text, level="warning"))

    def show_result(self, event: str, cluster: Cluster, text: str, **details: object) -> None:
        """Print the timings and a line of Rich markup, or with --json the final event."""
        if self.json_:
            typer.echo(
                json.dumps({"event": event, "cluster": cluster.name, "seconds": round(self.seconds, 2), **details})
            )
        elif text:
            Output(aside=True).print(self.timings.table())
            self.print(text)


def _restore_objects(cluster: Cluster, restore: "ObjectRestore", screen: RestoreScreen, *, yes: bool) -> int:
    screen.operate("restore of objects", cluster, restore, yes=yes, show=lambda *_: show_object_plan(restore, screen))
    if screen.dry_run:
        typer.echo(json.dumps(object_plan_value(restore)) if screen.json_ else "Dry run: nothing was changed.")
        return CHANGES_PENDING if restore.changes else 0
    text = f"Restored {pluralize(restore.changes, 'object')} in {screen.seconds:.1f} s; pods may still be starting."
    screen.show_result("Restored", cluster, text if restore.changes else "", **object_plan_value(restore))
    return 0


def _show(restore: "Restore", screen: RestoreScreen) -> None:
    if restore.completes:
        screen.print(
            f"Resuming the restore of {escape(restore.record.arguments)} that started at {restore.record.began}."
            " etcd already has its data, and keeps all writes since."
        )
        return
    manifest, lost = restore.manifest, restore.loss
    age = timedelta(seconds=max(0, round(lost.age_seconds)))
    what = f"created {manifest.made:%Y-%m-%d %H:%M:%S} UTC ({age} ago) on {manifest.host}, revision {manifest.revision}"
    heading = f"[bold]{escape(manifest.id)}[/] from {escape(restore.source)}: {escape(what)}"
    if restore.moment:
        heading = f"The cluster as of [bold]{escape(restore.moment)}[/], {age} ago, from {escape(restore.source)}"
    screen.print(
        f"{heading}, {manifest.db_bytes / 1e6:.1f} MB, etcd {manifest.etcd}, Kubernetes {manifest.kubernetes}."
    )
    if (earlier := restore.earlier) and restore.record.attempt and earlier.record.arguments == restore.record.arguments:
        screen.print(f"Resuming the restore of this backup that started at {earlier.record.began}.")
    elif earlier and earlier.is_unfinished:
        screen.print(
            f"This replaces the unfinished restore of {escape(earlier.record.arguments)} ({earlier.record.began})."
        )
        if earlier.is_replaced:
            screen.print("To finish that one and keep the writes since, run `kbootstrap resume` instead.")
    if restore.fresh:
        screen.print("The hosts have no etcd data: they will be set up with the keys from the backup.")
    elif lost.revisions is not None:
        screen.print(f"[bold red]All writes since the backup will be lost: {lost.revisions} revisions[/] of etcd.")
    else:
        screen.print(
            f"[bold red]All writes since the backup will be lost[/]; the amount is unknown: {lost.why_unknown}."
        )
    for warning in restore.warnings:
        screen.warn(warning)
    if not restore.fresh:
        screen.print(f"The old data stays on the hosts, in {restore.record.aside}; --undo restores it.")
    if restore.without:
        screen.print(
            f"Abandoned: {escape(', '.join(restore.without))}. Wipe them before they rejoin the network:"
            " their etcd still holds the old cluster."
        )


def _show_undo(undo: "Undo", screen: Screen) -> None:
    if undo.earlier is None:
        screen.print("etcd has the data from before the unfinished restore, so there is nothing to put back.")
        return
    record = undo.earlier.record
    screen.print(f"This rolls etcd back to before the restore of {escape(record.arguments)} ({record.began}).")
    if not undo.earlier.may_have_writes:
        screen.print("The API is not using the restored data, so no write is lost.")
    else:
        screen.print("[bold red]All writes since the restore will be lost[/]; a copy is kept next to the data.")
        screen.print("Volumes that were created since then lose their claims, and deleted ones return empty.")
