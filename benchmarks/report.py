"""Report benchmark results as tables and as JSON."""

import json
import os
import platform
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from typing import Any

from rich.box import SIMPLE_HEAD
from rich.console import Console
from rich.markup import escape
from rich.table import Table

import kbootstrap
from benchmarks.contest import Outcome, Spread
from benchmarks.peers import versions


@dataclass(frozen=True, slots=True)
class SystemInfo:
    """The machine and versions of a run, which affect the times much more than the ratios."""

    at: str
    cpus: int
    kernel: str
    load: float
    """The one-minute load average at the start. Above the number of CPUs, other work inflates the times."""
    versions: Mapping[str, str]


def surroundings() -> SystemInfo:
    """Describe this machine now."""
    return SystemInfo(
        at=datetime.now(UTC).isoformat(timespec="seconds"),
        cpus=os.cpu_count() or 0,
        kernel=platform.release(),
        load=round(os.getloadavg()[0], 1),
        versions={"kbootstrap": kbootstrap.__version__, **versions()},
    )


def show(system: SystemInfo, outcomes: Sequence[Outcome], console: Console) -> None:
    """Print a table for each comparison; its first row is compared with the others."""
    names = ", ".join(f"{name} {version}" for name, version in system.versions.items())
    console.print(f"{system.at}, {system.cpus} CPUs, kernel {system.kernel}, load {system.load} at the start")
    console.print(names, highlight=False)
    for outcome in outcomes:
        console.print()
        console.print(_table(outcome))


def _table(outcome: Outcome) -> Table:
    rounds = len(outcome.seconds[outcome.subject])
    title = f"{outcome.contest.name}: {outcome.contest.title}, rounds: {rounds}"
    table = Table(title=escape(title), title_justify="left", box=SIMPLE_HEAD, padding=(0, 1, 0, 0))
    table.add_column(no_wrap=True)
    for heading in ("seconds", "min .. max", "ratio", "min .. max"):
        table.add_column(heading, justify="right", no_wrap=True)
    for name in outcome.seconds:
        took = outcome.spread(name)
        ratio = ("", "") if name == outcome.subject else columns(outcome.ratio(name), digits)
        table.add_row(escape(name), *columns(took, digits), *ratio)
    return table


def as_json(system: SystemInfo, outcomes: Sequence[Outcome], costs: Mapping[str, Sequence[Any]]) -> str:
    """Serialize every measurement and the summary statistics. `costs` has lists of dataclasses, by name."""
    value = {
        "surroundings": asdict(system),
        "contests": [_value(outcome) for outcome in outcomes],
        **{name: list(map(asdict, found)) for name, found in costs.items()},
    }
    return json.dumps(value, indent=2)


def _value(outcome: Outcome) -> dict[str, object]:
    return {
        "name": outcome.contest.name,
        "title": outcome.contest.title,
        "subject": outcome.subject,
        "contenders": [
            {
                "name": name,
                "seconds": seconds,
                "cpu_seconds": outcome.cpu_seconds[name],
                **asdict(outcome.spread(name)),
                "subject_to_this": asdict(outcome.ratio(name)),
            }
            for name, seconds in outcome.seconds.items()
        ],
    }


def columns(spread: Spread, text: Callable[[float], str]) -> tuple[str, str]:
    """Format the median and the range."""
    return text(spread.median), f"{text(spread.least)} .. {text(spread.greatest)}"


def digits(value: float) -> str:
    """Format with three significant digits, which exceeds the precision of the measurements."""
    return f"{value:.3g}"
