"""The `restore` command: restore the cluster or single objects from a backup, or undo the last restore."""

import json
from collections.abc import Callable
from contextlib import ExitStack
from datetime import timedelta
from typing import TYPE_CHECKING, Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.bundle import BundleOptions
from kbootstrap.cli.arguments.option_groups import expand_options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.backup_objects import Namespaces, Objects, object_plan_value, show_object_plan
from kbootstrap.cli.commands.backup_recovery import BackupId, ExportedKeys, Identity, Origin, To, require_identity
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.commands.staged_screen import StagedScreen
from kbootstrap.cli.commands.verify import run_verification
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.errors import CheckFailed, InvalidInput
from kbootstrap.events import Note

if TYPE_CHECKING:
    from kbootstrap.workflows.objects.restore import PreparedObjects
    from kbootstrap.workflows.restore.planner import RestoreInputs
    from kbootstrap.workflows.restore.restore import PreparedRestore
    from kbootstrap.workflows.restore.undo import PreparedUndo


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
    from kbootstrap.engine.lock import new_owner  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.archives.opening import BackupSelection  # noqa: PLC0415
    from kbootstrap.workflows.backups.targets import target_sources  # noqa: PLC0415
    from kbootstrap.workflows.nodes.remaining import cluster_without  # noqa: PLC0415
    from kbootstrap.workflows.objects.restore import ObjectRestoreOptions, prepare_objects  # noqa: PLC0415
    from kbootstrap.workflows.objects.scope import Scope  # noqa: PLC0415
    from kbootstrap.workflows.restore import restore as restores  # noqa: PLC0415
    from kbootstrap.workflows.restore import undo as undos  # noqa: PLC0415

    if (namespaces or objects) and (undo or without):
        raise InvalidInput("--undo and --without apply to the whole cluster, not to --namespace or --object")
    if (overwrite or node) and not (namespaces or objects):
        raise InvalidInput("--overwrite and --node need --namespace or --object")
    cluster = source.apply_to(
        options.load(inventory, prompts=not (yes or dry_run), foreign=bool(namespaces or objects))
    )
    screen = _RestoreScreen(dry_run=dry_run, verbose=verbose, json_=json_)
    abandoned = tuple(without or ())
    with ExitStack() as stack:
        if namespaces or objects:
            screen.title = "restore of objects"
            scope, key = Scope(tuple(namespaces or ()), tuple(objects or ())), require_identity(identity)
            with screen.stage():
                targets = stack.enter_context(target_sources(cluster, screen.emit))
                selection = BackupSelection(key, backup, origin, targets, keys, to)
                request = ObjectRestoreOptions(selection, scope, overwrite, node, dry_run)
                planned = stack.enter_context(prepare_objects(cluster, request, screen.emit))
            return screen.finish_objects(planned, ask=not yes)
        if undo:
            with screen.stage():
                owner = new_owner("restore --undo")
                found = stack.enter_context(undos.prepare_undo(cluster, owner, screen.emit, dry_run=dry_run))
            _show_undo(found, screen)
            pending = screen.finish(found, "restore-undo", lambda: undos.undo(found), ask=not yes)
        else:
            key = require_identity(identity)
            with screen.stage():
                targets = stack.enter_context(target_sources(cluster, screen.emit))
                order = restores.RestoreOptions(
                    BackupSelection(key, backup, origin, targets, keys, to), abandoned, dry_run
                )
                ready = stack.enter_context(restores.prepare_restore(cluster, order, new_owner("restore"), screen.emit))
                for warning in ready.volume_warnings if json_ else ():
                    screen.emit(Note(warning, level="warning"))
            _show(ready, screen)
            pending = screen.finish(ready, "restore", lambda: restores.restore(ready), ask=not yes)
    if dry_run or not verify:
        return pending
    return 0 if run_verification(cluster_without(cluster, abandoned), json_=json_) else CheckFailed.exit_code


class _RestoreScreen(StagedScreen):
    """The output of `restore`."""

    def finish(self, ready: "RestoreInputs", playbook: str, workflow: Callable[[], None], *, ask: bool) -> int:
        """Confirm and run a prepared restore or undo, or preview its playbook in a dry run. Return the exit code."""
        if self.dry_run:
            return self.preview(ready, playbook)
        name = ready.cluster.name
        seconds = self.confirm_and_run(name, workflow, ask=ask)
        if self.json_:
            typer.echo(json.dumps({"event": "Restored", "cluster": name, "seconds": round(seconds, 2)}))
        else:
            self.print(f"Cluster [bold]{escape(name)}[/] restored in {seconds:.1f} s.")
        return 0

    def finish_objects(self, ready: "PreparedObjects", *, ask: bool) -> int:
        """Show the plan for single objects and, unless this is a dry run, confirm and run it. Return the exit code."""
        from kbootstrap.workflows.objects.restore import restore_objects  # noqa: PLC0415 - heavy; not for --help

        show_object_plan(ready, self)
        if self.dry_run:
            typer.echo(json.dumps(object_plan_value(ready)) if self.json_ else "Dry run: nothing was changed.")
            return CHANGES_PENDING if ready.changes else 0
        seconds = self.confirm_and_run(
            ready.cluster.name, lambda: restore_objects(ready), ask=ask and bool(ready.changes)
        )
        if self.json_:
            restored = {"event": "Restored", "cluster": ready.cluster.name, "seconds": round(seconds, 2)}
            typer.echo(json.dumps(restored | object_plan_value(ready)))
        elif ready.changes:
            self.print(f"Restored {pluralize(ready.changes, 'object')} in {seconds:.1f} s; pods may still be starting.")
        return 0


def _show(ready: "PreparedRestore", screen: Screen) -> None:
    manifest, lost = ready.archive.manifest, ready.loss
    age = timedelta(seconds=max(0, round(lost.age_seconds)))
    what = f"created {manifest.made:%Y-%m-%d %H:%M:%S} UTC ({age} ago) on {manifest.host}, revision {manifest.revision}"
    heading = f"[bold]{escape(manifest.id)}[/] from {escape(ready.source)}: {escape(what)}"
    if ready.moment:
        heading = f"The cluster as of [bold]{escape(ready.moment)}[/], {age} ago, from {escape(ready.source)}"
    screen.print(
        f"{heading}, {manifest.db_bytes / 1e6:.1f} MB, etcd {manifest.etcd}, Kubernetes {manifest.kubernetes}."
    )
    if ready.resumed:
        screen.print(f"Resuming the restore of this backup that started at {ready.record.began}.")
    elif ready.fresh:
        screen.print("The hosts have no etcd data: they will be set up with the keys from the backup.")
    elif lost.revisions is not None:
        screen.print(f"[bold red]All writes since the backup will be lost: {lost.revisions} revisions[/] of etcd.")
    else:
        screen.print(
            f"[bold red]All writes since the backup will be lost[/]; the amount is unknown: {lost.why_unknown}."
        )
    for warning in ready.volume_warnings:
        screen.print(f"[yellow]{escape(warning)}[/]")
    if not ready.fresh:
        screen.print(f"The old data stays on the hosts, in {ready.record.aside}; --undo restores it.")
    if ready.without:
        screen.print(
            f"Abandoned: {escape(', '.join(ready.without))}. Wipe them before they rejoin the network:"
            " their etcd still holds the old cluster."
        )


def _show_undo(ready: "PreparedUndo", screen: Screen) -> None:
    record = ready.record
    screen.print(f"This rolls etcd back to before the restore of {escape(record.arguments)} ({record.began}).")
    if ready.ended:
        screen.print("[bold red]All writes since the restore will be lost[/]; a copy is kept next to the data.")
        screen.print("Volumes that were created since then lose their claims, and deleted ones return empty.")
