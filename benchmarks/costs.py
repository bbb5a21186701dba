"""What commands cost the machine that runs kbootstrap, by the number of hosts: processor time and memory."""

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

from benchmarks import bed
from kbootstrap.cli.main import COLLECT_AFTER, run


@dataclass(frozen=True, slots=True)
class Costs:
    """Processor seconds of each command, and the most memory that they took (MiB)."""

    hosts: int
    seconds: dict[str, float]
    memory: float


def apart(module: str, argument: object) -> Costs:
    """What a module measures and `tell`s in a process of its own, so that no size has the memory of another."""
    with TemporaryDirectory(prefix="kbootstrap-costs-") as state:
        command = [sys.executable, "-m", module, str(argument)]
        said = bed.run(command, cwd=Path(__file__).parents[1], environment={"XDG_STATE_HOME": state})
    return Costs(**json.loads(said))


def tell(hosts: int, seconds: dict[str, float]) -> None:
    """The costs of this process. Its memory is the kernel's own count; that of getrusage has its parent's in it."""
    line = next(line for line in Path("/proc/self/status").read_text().splitlines() if line.startswith("VmHWM:"))
    print(json.dumps(asdict(Costs(hosts, seconds, round(int(line.split()[1]) / 1024)))))


def seconds_of(
    command: Sequence[str], inventory: Path, expected: int = 0, clock: Callable[[], float] = time.process_time
) -> float:
    """Runs a command in this process, which ends when the exit code is not the expected one."""
    gc.set_threshold(COLLECT_AFTER)
    said = io.StringIO()
    began = clock()
    with redirect_stdout(said), redirect_stderr(said):
        code = run([*command, "--inventory", str(inventory)])
    if code != expected:
        sys.exit(f"{said.getvalue()[-4000:]}\n`kbootstrap {' '.join(command)}` ended with {code}")
    return round(clock() - began, 2)


def table(name: str, found: Sequence[Costs]) -> Table:
    """A row for each size."""
    shown = Table(title=f"{name}: processor seconds of kbootstrap", title_justify="left", box=SIMPLE_HEAD)
    for heading in ("hosts", *found[0].seconds, "MiB"):
        shown.add_column(heading, justify="right")
    for one in found:
        shown.add_row(str(one.hosts), *(f"{seconds:.2f}" for seconds in one.seconds.values()), f"{one.memory:.0f}")
    return shown
