"""`restore`."""

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.bundle import Supply
from kbootstrap.cli.arguments.option_groups import with_fields
from kbootstrap.cli.arguments.registration import CHANGING_HOSTS, add
from kbootstrap.cli.commands.backup_proof import ExportedKeys, Identity, Origin, required_identity
from kbootstrap.cli.commands.verify import verified
from kbootstrap.cli.terminal.output import Output
from kbootstrap.cli.terminal.timing import Timings, timed
from kbootstrap.errors import CheckFailed
from kbootstrap.events import Event, Note, Sink, ignore

if TYPE_CHECKING:
    from kbootstrap.model.cluster import Cluster
    from kbootstrap.workflows.restore.restore import Order, Ready


def register(app: typer.Typer) -> None:
    """Register the command."""
    add(app, with_fields(restore), exits=(*CHANGING_HOSTS, 9))


def restore(
    supply: Supply,
    backup: Annotated[str, typer.Argument(metavar="ID|latest", help="Backup ID.")] = "latest",
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    identity: Identity = None,
    origin: Origin = None,
    keys: ExportedKeys = None,
    without: Annotated[
        list[str] | None,
        typer.Option("--without", metavar="HOST", help="Abandon this host and restore without it (repeatable)."),
    ] = None,
    undo: Annotated[bool, typer.Option("--undo", help="Roll back to the data from before the last restore.")] = False,
    verify: Annotated[bool, typer.Option("--verify/--no-verify", help="Verify the cluster afterward.")] = True,
    yes: options.Yes = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Show every change.")] = False,
    json_: options.Json = False,
) -> int:
    """Restore the cluster from a backup.

    Works on the original hosts or on new ones. Runs all checks and asks for confirmation first.
    """
    cluster = supply.of(options.load(inventory, asks=not yes))
    screen = _Screen(Output(), json_=json_, verbose=verbose)
    abandoned = tuple(without or ())
    if undo:
        seconds = _undo(cluster, screen, ask=not yes)
    else:
        seconds = _restore(cluster, _order(backup, identity, origin, abandoned, keys), screen, ask=not yes)
    screen.done(cluster.name, seconds)
    if not verify:
        return 0
    from kbootstrap.workflows.nodes.remaining import remaining  # noqa: PLC0415 - heavy; not for --help

    return 0 if verified(remaining(cluster, abandoned), json_=json_) else CheckFailed.exit_code


@dataclass(slots=True)
class _Screen:
    """Shows progress during each stage, and prompts between stages."""

    console: Output
    json_: bool
    verbose: bool
    timings: Timings = field(default_factory=Timings)
    _sink: Sink = ignore

    def emit(self, event: Event) -> None:
        """Forward an event to the current display. Preparing and running a restore each have their own."""
        self._sink(event)

    @contextmanager
    def progress(self) -> Iterator[None]:
        """Show events while the context is open."""
        with timed(self.console, "restore", json_lines=self.json_, verbose=self.verbose, timings=self.timings) as (
            sink,
            _,
        ):
            self._sink = sink
            yield
        self._sink = ignore

    def say(self, text: str) -> None:
        """Print a line."""
        self.console.print(text)

    def confirm(self, name: str) -> None:
        """Prompt for the cluster's name. Raises Abort if it does not match."""
        question = f"Type the cluster's name ({name}) to continue"
        if typer.prompt(question, default="", show_default=False, err=self.json_) != name:
            raise typer.Abort

    def done(self, name: str, seconds: float) -> None:
        """Print the result and the timings."""
        if self.json_:
            typer.echo(json.dumps({"event": "Restored", "cluster": name, "seconds": round(seconds, 2)}))
            return
        Output(aside=True).print(self.timings.table())
        self.say(f"Cluster [bold]{escape(name)}[/] restored in {seconds:.1f} s.")


def _order(
    wanted: str, identity: Path | None, origin: str | None, without: tuple[str, ...], keys: Path | None
) -> "Order":
    from kbootstrap.workflows.restore.restore import Order  # noqa: PLC0415

    return Order(required_identity(identity), wanted, origin, without, keys=keys)


def _restore(cluster: "Cluster", order: "Order", screen: _Screen, *, ask: bool) -> float:
    """Run the restore and return the seconds from confirmation until the endpoint is ready."""
    from kbootstrap.engine.lock import new_owner  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.backups.targets import target_sources  # noqa: PLC0415
    from kbootstrap.workflows.restore import restore as workflow  # noqa: PLC0415

    with ExitStack() as stack:
        with screen.progress():
            targets = stack.enter_context(target_sources(cluster, screen.emit))
            order = replace(order, targets=targets)
            ready = stack.enter_context(workflow.prepared(cluster, order, new_owner("restore"), screen.emit))
            for warning in ready.volumes if screen.json_ else ():
                screen.emit(Note(warning, level="warning"))
        if not screen.json_:
            _show(ready, order, screen)
        if ask:
            screen.confirm(cluster.name)
        began = time.monotonic()
        with screen.progress():
            workflow.restore(ready)
        return time.monotonic() - began


def _show(ready: "Ready", order: "Order", screen: _Screen) -> None:
    manifest, lost = ready.archive.manifest, ready.loss
    screen.say(
        f"[bold]{escape(manifest.id)}[/] from {escape(ready.where)}: created {manifest.made:%Y-%m-%d %H:%M:%S} UTC"
        f" ({_age(lost.age_seconds)} ago) on {escape(manifest.host)}, revision {manifest.revision},"
        f" {manifest.db_bytes / 1e6:.1f} MB, etcd {manifest.etcd}, Kubernetes {manifest.kubernetes}."
    )
    if ready.resumed:
        screen.say(f"Resuming the restore of this backup that started at {ready.restoration.record.began}.")
    elif ready.fresh:
        screen.say("The hosts have no etcd data: they will be set up with the keys from the backup.")
    elif lost.revisions is not None:
        screen.say(f"[bold red]All writes since the backup will be lost: {lost.revisions} revisions[/] of etcd.")
    else:
        screen.say(f"[bold red]All writes since the backup will be lost[/]; the amount is unknown: {lost.why_unknown}.")
    for warning in ready.volumes:
        screen.say(f"[yellow]{escape(warning)}[/]")
    if not ready.fresh:
        screen.say(f"The old data stays on the hosts, in {ready.restoration.record.aside}; --undo restores it.")
    if order.without:
        screen.say(
            f"Abandoned: {escape(', '.join(order.without))}. Wipe them before they rejoin the network:"
            " their etcd still holds the old cluster."
        )


def _age(seconds: float) -> str:
    return str(timedelta(seconds=max(0, round(seconds))))


def _undo(cluster: "Cluster", screen: _Screen, *, ask: bool) -> float:
    from kbootstrap.engine.lock import new_owner  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.restore import undo as workflow  # noqa: PLC0415

    with ExitStack() as stack:
        with screen.progress():
            ready = stack.enter_context(workflow.prepared_undo(cluster, new_owner("restore --undo"), screen.emit))
        record = ready.restoration.record
        if not screen.json_:
            screen.say(f"This rolls etcd back to before the restore of {escape(record.backup)} ({record.began}).")
            if ready.ended:
                screen.say("[bold red]All writes since the restore will be lost[/]; a copy is kept next to the data.")
                screen.say("Volumes that were created since then lose their claims, and deleted ones return empty.")
        if ask:
            screen.confirm(cluster.name)
        began = time.monotonic()
        with screen.progress():
            workflow.undo(ready)
        return time.monotonic() - began
