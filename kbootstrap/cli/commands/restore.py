"""The `restore` command: restore the cluster or single objects from a backup, or undo the last restore."""

import json
from collections.abc import Callable
from contextlib import nullcontext, redirect_stdout
from datetime import timedelta
from io import StringIO
from typing import Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import completion, options
from kbootstrap.cli.arguments.bundle import BundleOptions
from kbootstrap.cli.arguments.invocation import RESUMED
from kbootstrap.cli.arguments.option_groups import expand_options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.backup_objects import (
    Namespaces,
    Objects,
    judge_workloads,
    restore_objects,
    show_workloads,
    workloads_value,
)
from kbootstrap.cli.commands.backup_recovery import ExportedKeys, Identity, Origin, To, require_identity
from kbootstrap.cli.commands.screen import Screen, describe_size
from kbootstrap.cli.commands.upgrade import write_version
from kbootstrap.cli.commands.verify import verify_repair
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import InvalidInput, KbootstrapError
from kbootstrap.events import Note
lazy from kbootstrap.backups.archives.finding import BackupSelection
lazy from kbootstrap.backups.archives.sources import LATEST
lazy from kbootstrap.backups.objects.scope import Scope
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.operations.restore.earlier import Earlier
lazy from kbootstrap.operations.restore.objects import ObjectRestore
lazy from kbootstrap.operations.restore.original import ISOLATED
lazy from kbootstrap.operations.restore.restore import Restore, RestoreSummary
lazy from kbootstrap.operations.restore.snapshots import snapshot_name
lazy from kbootstrap.operations.restore.stages import drained_hosts
lazy from kbootstrap.operations.restore.undo import Undo
lazy from kbootstrap.operations.restore.workloads import has_opened_backup, restored_workloads
lazy from kbootstrap.operations.runner.proposal import Operation, Outcome, Prompt, Proposal


def register(app: typer.Typer) -> None:
    add_command(app, expand_options(restore), exits=(CHANGES_PENDING, *CHANGE_EXITS, 9))


def restore(
    source: BundleOptions,
    backup: Annotated[
        str, typer.Argument(metavar="ID|latest", help="Backup or snapshot; before-VERSION is that of an upgrade.")
    ] = "latest",
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    identity: Identity = None,
    origin: Origin = None,
    to: To = None,
    volumes_at: Annotated[
        str | None,
        typer.Option("--volumes-at", metavar="TIME", help="Restore volumes from their backups of this time."),
    ] = None,
    keys: ExportedKeys = None,
    namespaces: Namespaces = None,
    objects: Objects = None,
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="With --namespace or --object: also replace objects that exist.")
    ] = False,
    node: Annotated[
        str | None,
        typer.Option(
            "--node",
            metavar="HOST",
            help="Restore volumes onto this node; for the whole cluster, those whose node is gone.",
            autocompletion=completion.hosts,
        ),
    ] = None,
    allow_data_loss: Annotated[
        bool,
        typer.Option("--allow-data-loss", help="With --namespace or --object: also apply the changes that lose data."),
    ] = False,
    suspend_cronjobs: Annotated[
        bool, typer.Option("--suspend-cronjobs", help="Restore CronJobs as suspended, so that none runs again.")
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--skip-validation",
            help="Skip the test with a temporary apiserver, the comparison of the CA and, for an ID, the signature.",
        ),
    ] = False,
    without: Annotated[
        list[str] | None,
        typer.Option(
            "--without",
            metavar="HOST",
            help="Abandon this host and restore without it (repeatable).",
            autocompletion=completion.hosts,
        ),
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
    --object, recreates only those objects, in the running cluster. Exits with 7 if the data is restored, but a
    workload that was ready in the backup does not become ready.
    """
    if (snapshot := snapshot_name(backup)) and any((namespaces, objects, origin, to, keys)):
        raise InvalidInput(
            f"{snapshot} is restored as a whole, from the etcd hosts",
            hint="leave out --namespace, --object, --from, --to and --keys",
        )
    if undo and (node or suspend_cronjobs or volumes_at):
        raise InvalidInput("--node, --suspend-cronjobs and --volumes-at do not apply to --undo")
    if (namespaces or objects) and (undo or without or force):
        raise InvalidInput("--skip-validation, --undo and --without apply to the whole cluster, not to some objects")
    if (overwrite or allow_data_loss) and not (namespaces or objects):
        raise InvalidInput("--allow-data-loss and --overwrite need --namespace or --object")
    cluster = source.apply_to(options.load(inventory, prompts=not (yes or dry_run), foreign=True))
    screen, abandoned = RestoreScreen(dry_run=dry_run, verbose=verbose, json_=json_), tuple(without or ())

    def select() -> BackupSelection:
        return BackupSelection(
            require_identity(identity),
            backup,
            origin,
            keys=keys,
            to=to,
            ask=not (namespaces or objects),
            volumes_at=volumes_at,
        )

    if namespaces or objects:
        scope = Scope(tuple(namespaces or ()), tuple(objects or ()))
        partial = ObjectRestore(select(), scope, overwrite, node, suspend_cronjobs=suspend_cronjobs, wait=verify)
        return restore_objects(cluster, partial, screen, yes=yes, allow_data_loss=allow_data_loss)
    if undo:
        undone = screen.replace_data(cluster, Undo(abandoned), lambda earlier: _show_undo(earlier, screen), yes=yes)
        return _conclude(
            screen, undone, "rolled back" if undone.summary else "", verify=verify and bool(undone.summary)
        )
    has_only_snapshots = not (cluster.settings.backup.on or cluster.settings.managed_by)
    if has_only_snapshots and backup == LATEST and not any((origin, to, keys, volumes_at)) and identity is None:
        snapshot = LATEST
    selection = None if identity is None and (RESUMED.get() or (snapshot and not (volumes_at or node))) else select()
    operation = Restore(selection, abandoned, snapshot, suspend_cronjobs, force, node)
    outcome = screen.replace_data(cluster, operation, lambda summary: _show(summary, abandoned, screen), yes=yes)
    if (version := outcome.summary.record.kubernetes) and not dry_run:
        write_version(inventory, options.parse_version(version), screen.console, json_=json_)
    code = _conclude(screen, outcome, "restored" if outcome.summary.data else "", verify=verify)
    if (data := outcome.summary.data) and ISOLATED in data.warnings and not dry_run:  # it may explain unready workloads
        screen.print(f"[yellow]{escape(ISOLATED)}[/]")
    return code


def _conclude(screen: RestoreScreen, outcome: Outcome[object], result: str, *, verify: bool) -> int:
    """Report the result, verify the cluster, and say which workloads are ready. Return the exit code."""
    if screen.dry_run:
        return screen.report(outcome)
    cluster = outcome.run.cluster
    if result:
        screen.show_result(
            "Restored", cluster, f"Cluster [bold]{escape(cluster.name)}[/] {result} in {screen.seconds:.1f} s."
        )
    else:
        screen.report(outcome)
        screen.print("The unfinished operation has ended. This run has not replaced etcd's data.")
    if not verify:
        return 0
    report = StringIO()  # scripts expect it on the last line of the JSON
    with redirect_stdout(report) if screen.json_ else nullcontext():
        code = verify_repair(cluster, outcome.run, json_=screen.json_)
    try:  # only now: at first, the workloads' status is the backup's
        with screen.progress("workloads") as emit:
            workloads = restored_workloads(outcome.run, emit)
    except KbootstrapError as error:
        screen.warn(f"The state of the workloads is unknown: {error}")
        workloads = None
    if workloads is not None:
        show_workloads(workloads, screen)
        screen.show_result("Workloads", cluster, "", workloads=workloads_value(workloads))
    if has_opened_backup(outcome.run):
        code = judge_workloads(workloads, screen) or code
    typer.echo(report.getvalue(), nl=False)
    return code


class RestoreScreen(Screen):
    """The output that `restore` and `recover` share."""

    def replace_data[S](
        self, cluster: Cluster, operation: Operation[S], show: Callable[[S], None], *, yes: bool
    ) -> Outcome[S]:
        """Run an operation that replaces etcd's data. `show` says what it does."""

        def review(proposal: Proposal[S]) -> None:
            show(proposal.summary)
            if proposal.prompt == Prompt.CLUSTER_NAME and (drained := drained_hosts(proposal.run)):
                self.warn(f"The maintenance of {', '.join(drained)} ends: all services start there, and pods return.")

        return self.operate(operation.request.kind.command, cluster, operation, yes=yes, show=review)

    def report(self, outcome: Outcome[object], **details: object) -> int:
        """Like `Screen.report`. A dry run lists its changes only with --verbose: they would hide what is lost."""
        if not self.dry_run or self.verbose or self.json_ or not outcome.plan.changes:
            return super().report(outcome, **details)
        self.print(f"{describe_size(outcome.plan)}; --verbose lists them.")
        return self.show_preview(None, outcome.evictions)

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


def _show(restore: RestoreSummary, without: tuple[str, ...], screen: RestoreScreen) -> None:
    if (data := restore.data) is None:
        screen.print(
            f"Resuming the restore of {escape(restore.record.arguments)} that started at {restore.record.began}."
            " etcd already has its data, and keeps all writes since."
        )
        return
    manifest, lost = data.manifest, data.loss
    age = timedelta(seconds=max(0, round(lost.age_seconds)))
    what = f"created {manifest.made:%Y-%m-%d %H:%M:%S} UTC ({age} ago) on {manifest.host}, revision {manifest.revision}"
    heading = f"[bold]{escape(manifest.id)}[/] from {escape(data.source)}: {escape(what)}"
    if data.moment:
        heading = f"The cluster as of [bold]{escape(data.moment)}[/], {age} ago, from {escape(data.source)}"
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
    if data.is_bare:
        screen.print("The hosts have no etcd data: they will be set up with the keys from the backup.")
        screen.print("[bold red]The writes since the backup do not come back.[/]")
    elif lost.revisions is not None:
        screen.print(f"[bold red]All writes since the backup will be lost: {lost.revisions} revisions[/] of etcd.")
    else:
        screen.print(
            f"[bold red]All writes since the backup will be lost[/]; the amount is unknown: {lost.why_unknown}."
        )
    if restore.record.kubernetes:
        screen.warn(f"All hosts will run Kubernetes {restore.record.kubernetes}. Nodes are not drained first.")
    for warning in data.warnings:
        screen.warn(warning)
    if not data.is_bare:
        screen.print(f"The old data stays in etcd's data directory, as {restore.record.aside}; --undo restores it.")
    if without:
        screen.print(
            f"Abandoned: {escape(', '.join(without))}. Wipe them before they rejoin the network:"
            " their etcd still holds the old cluster."
        )


def _show_undo(earlier: Earlier | None, screen: Screen) -> None:
    if earlier is None:
        screen.print("etcd has the data from before the unfinished restore, so there is nothing to put back.")
        return
    record = earlier.record
    screen.print(f"This rolls etcd back to before the restore of {escape(record.arguments)} ({record.began}).")
    if not earlier.may_have_writes:
        screen.print("The API is not using the restored data, so no write is lost.")
    else:
        screen.print("[bold red]All writes since the restore will be lost[/]; a copy is kept next to the data.")
        screen.print("Volumes that were created since then lose their claims, and deleted ones return empty.")
