"""The CPU time and memory that commands use on the control machine, by number of hosts."""

import gc
import io
import json
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import asdict, dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from rich.box import SIMPLE_HEAD
from rich.table import Table

from benchmarks import testbed
from kbootstrap.cli.main import COLLECT_AFTER, run


@dataclass(frozen=True, slots=True)
class Costs:
    """The CPU seconds of each command, and the peak memory in MiB."""

    hosts: int
    seconds: dict[str, float]
    memory: float


def measure_in_subprocess(module: str, argument: object) -> Costs:
    """Run a module's measurement in a separate process, so that each cluster size has its own peak memory."""
    with TemporaryDirectory(prefix="kbootstrap-costs-") as state:
        command = [sys.executable, "-m", module, str(argument)]
        output = testbed.run(command, cwd=Path(__file__).parents[1], environment={"XDG_STATE_HOME": state})
    return Costs(**json.loads(output))


def print_costs(hosts: int, seconds: dict[str, float]) -> None:
    """Print the costs of this process as JSON. Peak memory is VmHWM, since getrusage includes the parent's."""
    line = next(line for line in Path("/proc/self/status").read_text().splitlines() if line.startswith("VmHWM:"))
    print(json.dumps(asdict(Costs(hosts, seconds, round(int(line.split()[1]) / 1024)))))


def seconds_of(
    command: Sequence[str], inventory: Path, expected: int = 0, clock: Callable[[], float] = time.process_time
) -> float:
    """Time a command in this process. Exits the process if the exit code is not the expected one."""
    gc.set_threshold(COLLECT_AFTER)
    output = io.StringIO()
    began = clock()
    with redirect_stdout(output), redirect_stderr(output):
        code = run([*command, "--inventory", str(inventory)])
    if code != expected:
        sys.exit(f"{output.getvalue()[-4000:]}\n`kbootstrap {' '.join(command)}` exited with code {code}")
    return round(clock() - began, 2)


def table(name: str, found: Sequence[Costs]) -> Table:
    """Build a table with one row per cluster size."""
    shown = Table(title=f"{name}: CPU seconds of kbootstrap", title_justify="left", box=SIMPLE_HEAD)
    for heading in ("hosts", *found[0].seconds, "MiB"):
        shown.add_column(heading, justify="right")
    for one in found:
        shown.add_row(str(one.hosts), *(f"{seconds:.2f}" for seconds in one.seconds.values()), f"{one.memory:.0f}")
    return shown
