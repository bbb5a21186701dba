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

from benchmarks import continuous, failover, fanout, many, micro, noop, release, replay, scale, sshd, timing_cost, up
from benchmarks.contest import Comparison, Outcome, measure
from benchmarks.costs import table
from benchmarks.page import PAGE, with_tables
from benchmarks.peers import Peers
from benchmarks.reading import as_up, plan_ctx, record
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
    MICRO = "micro"
    FANOUT = "fanout"
    UP = "up"
    RELEASE = "release"
    SCALE = "scale"
    MANY = "many"
    SSHD = "sshd"
    CONTINUOUS = "continuous"
    REPLAY = "replay"
    FAILOVER = "failover"
    TIMING_COST = "timing-cost"


ROUNDS = {Name.NOOP: 5, Name.MICRO: 7, Name.FANOUT: 5, Name.UP: 3, Name.SCALE: 3}
"""The default number of rounds: enough for a median and a range, and more for shorter benchmarks."""

BY_SIZE = {Name.MANY: many.measure, Name.SSHD: sshd.measure}

Measure = Callable[[Name, Comparison], Outcome]
Log = Callable[[str], None]


def main(
    only: Annotated[list[Name] | None, typer.Option(help="Run only this benchmark (repeatable).")] = None,
    rounds: Annotated[int | None, typer.Option(min=1, help="Rounds per benchmark; the default varies.")] = None,
    json_: Annotated[Path | None, typer.Option("--json", help="Also write every value to this file.")] = None,
    page: Annotated[bool, typer.Option("--page", help="Also write the tables into docs/benchmarks.md.")] = False,
) -> None:
    """Compare kbootstrap with other tools doing the same work. Needs root; the test hosts are removed afterwards."""
    sharing = [name for name in ROUNDS if name is not Name.SCALE]
    if page and 0 < len({*sharing} & {*(only or ())}) < len(sharing):
        raise typer.BadParameter(f"{', '.join(sharing)} share one table, so --page needs them all")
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
    costs = {name: by_size(log) for name, by_size in BY_SIZE.items() if name in names}
    values, tables = _tables(names, rounds, log)
    console = Console()
    show(system, outcomes, console)
    for name, found in costs.items():
        console.print(table(name, found))
    for name, rows in tables.items():
        console.print(_table(name, *rows))
    if page:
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
    copies = None
    if Name.CONTINUOUS in names:
        backups = continuous.measure(rounds or continuous.ROUNDS, log)
        values |= backups
        tables[Name.CONTINUOUS], copies = [*continuous.rows(backups)], backups[continuous.ON][0].copies
    if Name.REPLAY in names:
        day = replay.measure(rounds or replay.ROUNDS, log, copies or 1.0)
        values[Name.REPLAY], tables[Name.REPLAY] = [day], [*replay.rows(day)]
    if Name.FAILOVER in names:
        drills = failover.measure(rounds or failover.ROUNDS, log)
        values[Name.FAILOVER], tables[Name.FAILOVER] = drills, [*failover.rows(drills)]
    if Name.TIMING_COST in names:
        idle = timing_cost.measure(log)
        values[Name.TIMING_COST], tables[Name.TIMING_COST] = idle, [*timing_cost.rows(idle)]
    return values, tables


def _table(title: str, header: Sequence[str], *rows: Sequence[str]) -> Table:
    shown = Table(*header, title=title, title_justify="left", box=SIMPLE_HEAD)
    for row in rows:
        shown.add_row(*row)
    return shown


def _outcomes(names: set[Name], measured: Measure, log: Log) -> list[Outcome]:
    """Run the comparisons, with one lab at a time."""
    outcomes = []
    if names & {Name.NOOP, Name.MICRO}:
        log("five hosts with a running cluster: a few minutes")
        outcomes += _on_a_cluster(names, measured)
    if Name.FANOUT in names:
        log(f"{fanout.HOSTS} bare hosts")
        with temporary_testbed("bench-fan", "198.18.61.0/24", workers=fanout.HOSTS - 3) as testbed:
            outcomes.append(measured(Name.FANOUT, fanout.contest(testbed)))
    if Name.UP in names:
        log("five bare hosts, recreated for every run")
        with temporary_testbed("bench-up", "198.18.62.0/24") as testbed:
            outcomes.append(measured(Name.UP, up.contest(testbed)))
    if Name.SCALE in names:
        log("two clusters of two hosts, one of them filled with kwok: ten minutes")
        with scale.contests(log) as contests:
            outcomes += [measured(Name.SCALE, contest) for contest in contests]
    return outcomes


def _on_a_cluster(names: set[Name], measured: Measure) -> list[Outcome]:
    outcomes = []
    with temporary_testbed("bench-five", "198.18.60.0/24") as testbed:
        testbed.kbootstrap("up")
        cluster, peers = testbed.cluster, Peers(testbed)
        with connect_hosts(cluster) as connections:
            if Name.NOOP in names:
                peers.prepare(connections)
            whole, exchanges = record(cluster, connections, as_up), record(cluster, connections, plan_ctx)
        if Name.NOOP in names:
            outcomes.append(measured(Name.NOOP, noop.contest(testbed, peers, whole)))
        if Name.MICRO in names:
            with micro.contests(testbed, exchanges) as contests:
                outcomes += [measured(Name.MICRO, contest) for contest in contests]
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
