"""Run the benchmarks: `make bench`, or `.venv/bin/python benchmarks/run.py --only noop --rounds 3`."""

import compileall
import signal
import sys
from collections.abc import Callable, Sequence
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer
from rich.box import SIMPLE_HEAD
from rich.console import Console
from rich.table import Table

from benchmarks import failover, many, noop, objects, release, replay, sizes, slow_link, up
from benchmarks.contest import Comparison, Outcome, measure
from benchmarks.costs import table
from benchmarks.page import PAGE, with_tables
from benchmarks.peers import Peers
from benchmarks.reading import scripts_of_up
from benchmarks.report import as_json, show, surroundings
from benchmarks.testbed import temporary_testbed
from kbootstrap import errors
from kbootstrap.cli.terminal.failures import show_failure
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import KbootstrapError
from kbootstrap.hosts.connect import connect_hosts

INTERRUPTED = 130
PACKAGE = Path(errors.__file__).parent


class Name(StrEnum):
    """The available benchmarks."""

    NOOP = "noop"
    UP = "up"
    RELEASE = "release"
    MANY = "many"
    REPLAY = "replay"
    FAILOVER = "failover"
    SLOW_LINK = "slow-link"
    OBJECTS = "objects"
    SIZES = "sizes"


ROUNDS = {Name.NOOP: 3, Name.UP: 2}
"""The default number of rounds: enough for a median and a range, and more for shorter benchmarks."""

Measure = Callable[[Name, Comparison], Outcome]
Log = Callable[[str], None]


def main(
    only: Annotated[list[Name] | None, typer.Option(help="Run only this benchmark (repeatable).")] = None,
    rounds: Annotated[int | None, typer.Option(min=1, help="Rounds per benchmark; the default varies.")] = None,
    json_: Annotated[Path | None, typer.Option("--json", help="Also write every value to this file.")] = None,
    page: Annotated[bool, typer.Option("--page", help="Also write the tables into docs/benchmarks.md.")] = False,
) -> None:
    """Compare kbootstrap with other tools doing the same work. Needs root; the test hosts are removed afterwards."""
    if page and len(ROUNDS.keys() & {*(only or ())}) == 1:
        raise typer.BadParameter(f"{' and '.join(ROUNDS)} share one table, so --page needs both")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    progress = Console(stderr=True)

    def log(line: str) -> None:
        progress.print(line, style="dim", highlight=False)

    def measured(name: Name, contest: Comparison) -> Outcome:
        return measure(contest, rounds or ROUNDS[name], log)

    # Precompile as an installation does: the bytecode of a checkout may be stale.
    compileall.compile_dir(PACKAGE, quiet=1)
    system = surroundings()
    names = set(only or Name)
    outcomes = _outcomes(names, measured, log)
    costs = {Name.MANY.value: many.measure(log)} if Name.MANY in names else {}
    values, tables = _tables(names, rounds, log)
    console = Console()
    show(system, outcomes, console)
    for name, found in costs.items():
        console.print(table(name, found))
    for name, rows in tables.items():
        console.print(_table(name, *rows))
    if page:
        tables.pop(Name.RELEASE, None)  # the manual describes only this release
        PAGE.write_text(with_tables(PAGE.read_text(encoding="utf-8"), outcomes, costs, tables), encoding="utf-8")
    if json_ is not None:
        json_.write_text(as_json(system, outcomes, {**costs, **values}) + "\n", encoding="utf-8")


def _tables(
    names: set[Name], rounds: int | None, log: Log
) -> tuple[dict[str, Sequence[object]], dict[str, list[Sequence[str]]]]:
    """Run the benchmarks that have a table of their own. Return their values and their rows."""
    values: dict[str, Sequence[object]] = {}
    tables: dict[str, list[Sequence[str]]] = {}
    if Name.RELEASE in names:
        both = release.measure(rounds or release.ROUNDS, log)
        values[Name.RELEASE], tables[Name.RELEASE] = both, [*release.rows(both)]
    if Name.REPLAY in names:
        day = replay.measure(rounds or replay.ROUNDS, log)
        values[Name.REPLAY], tables[Name.REPLAY] = [day], [*replay.rows(day)]
    if Name.FAILOVER in names:
        drills = failover.measure(rounds or failover.ROUNDS, log)
        values[Name.FAILOVER], tables[Name.FAILOVER] = drills, [*failover.rows(drills)]
    if Name.SLOW_LINK in names:
        tables[Name.SLOW_LINK] = [*slow_link.rows(log)]
    if Name.OBJECTS in names:
        tables[Name.OBJECTS] = [*objects.rows(rounds or objects.ROUNDS, log)]
    if Name.SIZES in names:
        tables[Name.SIZES] = [*sizes.rows(log)]
    return values, tables


def _table(title: str, header: Sequence[str], *rows: Sequence[str]) -> Table:
    shown = Table(*header, title=title, title_justify="left", box=SIMPLE_HEAD)
    for row in rows:
        shown.add_row(*row)
    return shown


def _outcomes(names: set[Name], measured: Measure, log: Log) -> list[Outcome]:
    """Run the comparisons, with one lab at a time."""
    outcomes = []
    if Name.NOOP in names:
        log("five hosts with a running cluster: a few minutes")
        with temporary_testbed("bench-five", "198.18.60.0/24") as testbed:
            testbed.kbootstrap("up")
            peers = Peers(testbed)
            with connect_hosts(testbed.cluster) as connections:
                peers.prepare(connections)
                scripts = scripts_of_up(testbed.cluster, connections)
            outcomes.append(measured(Name.NOOP, noop.contest(testbed, peers, scripts)))
    if Name.UP in names:
        log("five bare hosts, recreated for every run")
        with temporary_testbed("bench-up", "198.18.62.0/24") as testbed:
            outcomes += [measured(Name.UP, contest) for contest in up.contests(testbed)]
    return outcomes


def run() -> int:
    """Run the command line and return its exit code. Expected errors are shown without a traceback."""
    try:
        typer.run(main)
    except KbootstrapError as error:
        show_failure(error, Output(stderr=True))
        return error.exit_code
    except KeyboardInterrupt:
        Console(stderr=True).print("stopped; the test hosts are removed")
        return INTERRUPTED
    return 0


if __name__ == "__main__":
    sys.exit(run())
