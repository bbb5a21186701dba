"""The entry point: assembles the commands and turns errors into messages and exit codes."""

import gc
import io
import shlex
import sys
from typing import Annotated, cast

import typer

from kbootstrap import __version__
from kbootstrap.cli.arguments.registration import INTERRUPTED, USAGE, Debug, NoColor, Quiet, apply_common_options
from kbootstrap.cli.commands.help import version
from kbootstrap.cli.commands.root import Root
from kbootstrap.cli.terminal import crash
from kbootstrap.cli.terminal.failures import failure_as_json, show_failure
from kbootstrap.cli.terminal.interrupts import handle_interrupts
from kbootstrap.cli.terminal.output import QUIET, Output, discard_output
from kbootstrap.errors import KbootstrapError
from kbootstrap.former_flags import with_current_flags
from kbootstrap.interruption import advise_if_interrupted, interrupted_error
from kbootstrap.transport.log import LOG, log_path, logged_run

COLLECT_AFTER = 300_000
"""Garbage collection threshold. It exceeds the number of objects that imports allocate, since nearly all survive."""


def _version(wanted: bool) -> None:
    if wanted:
        version()
        raise typer.Exit


def build_app() -> typer.Typer:
    """Build the CLI."""
    app = typer.Typer(
        name="kbootstrap",
        cls=Root,
        help="Install and operate highly available Kubernetes on bare Linux hosts over SSH.",
        no_args_is_help=True,
        pretty_exceptions_enable=False,
        rich_markup_mode=None,
        context_settings={"help_option_names": ["-h", "--help"]},
    )

    @app.callback()
    def root(
        version: Annotated[
            bool, typer.Option("--version", callback=_version, is_eager=True, help="Print the version.")
        ] = False,
        quiet: Quiet = False,
        debug: Debug = False,
        no_color: NoColor = False,
    ) -> None:
        apply_common_options(quiet=quiet, debug=debug, no_color=no_color)

    return app


def whole_command_line() -> Root:
    """Return the CLI with all of its commands loaded, to document or parse them."""
    root = cast(Root, typer.main.get_command(build_app()))
    root.load(*root.commands)
    return root


def main() -> None:
    """Run the CLI and exit with its exit code."""
    arguments = sys.argv[1:]
    gc.set_threshold(COLLECT_AFTER)
    crash.install_hooks(arguments)
    try:
        handle_interrupts(lambda stdout, stderr: _report(interrupted_error(), arguments, stdout, stderr))
        code = run(arguments)
    except KeyboardInterrupt:  # before the command, or while its result was being reported
        code = INTERRUPTED
    finally:  # skip the final garbage collection, which takes about 0.1 s; the memory is freed on exit anyway
        gc.freeze()
    if code == INTERRUPTED:  # the threads that Ctrl-C has abandoned must not print after the last line
        discard_output(1)
    sys.exit(code)


def run(arguments: list[str]) -> int:
    """Run one command line and return its exit code. Errors are never shown as tracebacks."""
    QUIET.set(False)
    advise_if_interrupted(None)
    with logged_run(f"kbootstrap {__version__}: {shlex.join(arguments)}"):
        code = _invoke(arguments)
        LOG.info("exit code %d", code)
    return code


def _invoke(arguments: list[str]) -> int:
    if arguments[:3] == ["backup", "rehearse", "--inventory"]:  # as in a timer, which may be of an earlier release
        arguments = [*with_current_flags(arguments)]
    try:
        outcome = build_app()(arguments, prog_name="kbootstrap", standalone_mode=False)
    except KbootstrapError as error:
        return _fail(error, arguments)
    except KeyboardInterrupt, typer.Abort:
        outcome = INTERRUPTED
    except typer.Exit as exit_:
        outcome = exit_.exit_code
    except BrokenPipeError:
        sys.stderr.close()
        return 1
    except Exception as error:
        if hasattr(error, "show") and hasattr(error, "exit_code"):  # click's usage errors
            # Help shown because arguments are missing goes to standard output, like all help.
            error.show(sys.stdout if type(error).__name__ == "NoArgsIsHelpError" else None)
            return USAGE
        return _fail(crash.report_crash(error, arguments), arguments)
    if outcome == INTERRUPTED:
        return _fail(interrupted_error(), arguments)
    return outcome if isinstance(outcome, int) else 0


def _fail(error: KbootstrapError, arguments: list[str]) -> int:
    _report(error, arguments, Output(), Output(stderr=True))
    return error.exit_code


def _report(error: KbootstrapError, arguments: list[str], stdout: Output, stderr: Output) -> None:
    if "--json" in arguments:
        stdout.out(failure_as_json(error))
    else:
        show_failure(error, stderr)
    if path := log_path():
        stderr.print(f"  log: {path}", markup=False)
    text = io.StringIO()
    show_failure(error, Output(text))
    LOG.info("%s", text.getvalue().rstrip())  # last, because a thread that hangs may hold the log's lock


if __name__ == "__main__":
    main()
