"""The `resume` command: continue, roll back or abandon the unfinished operation."""

import json
import shlex
from collections.abc import Mapping, Sequence
from typing import Annotated, Any

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import completion, options
from kbootstrap.cli.arguments.invocation import LOCAL_OPTIONS, RESUMED
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import Advice, Command, InvalidInput, PreflightFailed, advised_commands
lazy from kbootstrap.operations.resumption import Resumption
lazy from kbootstrap.operations.runner.proposal import Proposal
lazy from kbootstrap.operations.runner.run import Mode
lazy from kbootstrap.operations.runner.runner import Operator, run_operation
lazy from kbootstrap.records.admission import way_on
lazy from kbootstrap.records.record import Unfinished

_UNDO = ("restore", "--undo")
_ABANDON = Advice("{} gives the operation up", "resume --abandon")


def register(app: typer.Typer) -> None:
    add_command(app, resume, exits=(CHANGES_PENDING, *CHANGE_EXITS, 9))


def resume(
    context: typer.Context,
    more: Annotated[
        list[str] | None,
        typer.Argument(metavar="[-- OPTION...]", help="More options for the resumed command.", show_default=False),
    ] = None,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    rollback: Annotated[bool, typer.Option("--rollback", help="Revert the operation instead.")] = False,
    abandon: Annotated[bool, typer.Option("--abandon", help="Give it up, and leave the hosts as they are.")] = False,
    without: Annotated[
        list[str] | None,
        typer.Option(
            "--without",
            metavar="HOST",
            help="Continue a restore without this lost host (repeatable).",
            autocompletion=completion.hosts,
        ),
    ] = None,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.Yes = False,
    json_: options.Json = False,
) -> int:
    """Continue the unfinished operation, from any machine.

    Runs the command that the hosts have recorded, with all its options. Of several operations, it takes the newest.
    """
    more = [*(more or ()), *(word for name in without or () for word in ("--without", name))]
    if abandon and (rollback or more):
        raise typer.BadParameter("--abandon runs no command, so it takes neither --rollback nor options for one")
    options.require_file(inventory)
    cluster = options.load(inventory, files=False, foreign=True)
    screen, lookup = Screen(dry_run=dry_run, verbose=verbose, json_=json_), Resumption(abandon, rollback)
    aside = Output(stderr=True, aside=True)

    def show(proposal: Proposal[None]) -> None:
        for newest in proposal.run.unfinished[-1:]:
            aside.print(f"{newest.description}.", markup=False)

    if abandon:
        outcome = screen.operate(f"resume {cluster.name}", cluster, lookup, yes=yes, show=show)
    else:  # a dry run, which refuses while the operation still runs
        outcome = run_operation(cluster, lookup, Operator(options.print_note, Mode.DRY_RUN, review=show))
    if abandon or not outcome.run.unfinished:
        return _show_result(outcome.run.unfinished, screen)
    *older, newest = outcome.run.unfinished
    arguments = newest.rollback if rollback else newest.arguments
    flags = {"--dry-run": dry_run, "--verbose": verbose, "--yes": yes, "--json": json_}
    code = _run(context, newest, arguments, [*more, "--inventory", str(inventory)], flags)
    if older and not (code or dry_run):
        aside.print(f"Before it, {older[-1].description}: {way_on(older)}.", markup=False)
    return code


def _show_result(unfinished: Sequence[Unfinished], screen: Screen) -> int:
    if screen.json_:
        typer.echo(json.dumps({"event": "Finished", "abandoned": unfinished[-1].arguments if unfinished else None}))
    elif not unfinished:
        screen.print("No operation is unfinished.")
    elif screen.dry_run:
        screen.print("It would be abandoned. Dry run: nothing was changed.")
    else:
        screen.print(escape("Abandoned. `kbootstrap status` shows what it has left behind."))
    return CHANGES_PENDING if unfinished and screen.dry_run else 0


def _run(
    context: typer.Context, operation: Unfinished, arguments: Command, more: Sequence[str], flags: Mapping[str, bool]
) -> int:
    """Run a recorded command, with those of the `flags` that it has."""
    root: Any = context.find_root().command
    root.load(arguments[0])
    command, rest = root, [*arguments]
    while rest and rest[0] in getattr(command, "commands", ()):
        command = command.commands[rest.pop(0)]
    known = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
    portable = {name for name in known - LOCAL_OPTIONS if name.startswith("--")}
    # A host must not make this machine run just any command, approve one, or write a file.
    is_own = arguments[0] == operation.kind.command or (operation.kind == "recover" and arguments[:2] == _UNDO)
    if not is_own or any(word.startswith("-") and word not in portable for word in rest):
        message = f"`{shlex.join(arguments)}` is not a command that kbootstrap records"
        raise PreflightFailed(message, hint=_ABANDON, code="record-invalid")
    Output(stderr=True, aside=True).print(f"Command: kbootstrap {shlex.join(arguments)}", markup=False)
    if flags["--dry-run"] and "--dry-run" not in known:
        return CHANGES_PENDING
    line = [*arguments, *more, *(flag for flag, is_set in flags.items() if is_set and flag in known)]
    RESUMED.set(operation.run if arguments == operation.arguments else "")
    try:
        code = root.main(line, prog_name="kbootstrap", standalone_mode=False)
    except InvalidInput as error:
        if not advised_commands(error.hint):
            error.hint = f"{error.hint or 'correct that'}; options after `resume --` override its own; " + _ABANDON
        raise
    finally:
        RESUMED.set("")
    return code if isinstance(code, int) else 0
