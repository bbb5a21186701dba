"""Simulate all hosts of a cluster in a separate process, whose CPU time and memory are not counted as kbootstrap's."""

import json
import multiprocessing
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from functools import partial
from multiprocessing.connection import Connection as Line
from selectors import EVENT_READ, DefaultSelector
from threading import Lock
from typing import cast
from unittest.mock import patch

from benchmarks.reading import plan_ctx
from benchmarks.simulated.answers import answer, output
from benchmarks.simulated.api import Api
from benchmarks.simulated.machine import Machine
from benchmarks.simulated.worker import tested
from kbootstrap.compat import raise_file_limit
from kbootstrap.engine.journal import JournalEntry
from kbootstrap.hosts import connect
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Connection, Result
from kbootstrap.transport.ssh import SPARE_FILES

RUNS = 20
"""The number of runs in the hosts' journals."""

_MADE = re.compile(r"^printf '%s\\n' '(\w+ \d+)'$", re.MULTILINE)
"""Matches the progress markers of a change script."""


@dataclass(frozen=True, slots=True)
class SimulatedConnection:
    """The part of a Connection that the measured commands need. `execute` runs a script on the host."""

    name: str
    execute: Callable[[str], bytes]
    scale: float = 1.0

    def run_script(
        self, script: str, *, timeout: float = COMMAND_TIMEOUT, on_line: Callable[[str], None] | None = None
    ) -> Result:
        output = self.execute(script)
        for line in output.decode().splitlines() if on_line else ():
            cast(Callable[[str], None], on_line)(line)
        return Result(self.name, "", 0, output, b"", seconds=0)

    def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT, stdin: bytes = b"") -> Result:
        """No simulated command reads its input."""
        return self.run_script(command, timeout=timeout)

    @contextmanager
    def hold(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> Iterator[str]:
        """Every lock is available."""
        yield "held"

    def close(self) -> None:
        """Do nothing: the hosts end with their process."""


@dataclass(frozen=True, slots=True)
class _Wire:
    """The channel to a host in the other process, for one request at a time."""

    line: Line
    lock: Lock = field(default_factory=Lock)

    def execute(self, script: str) -> bytes:
        with self.lock:
            self.line.send(script)
            return cast(bytes, self.line.recv())


@contextmanager
def simulated(cluster: Cluster) -> Iterator[None]:
    """Route connections to simulated hosts that already match the inventory, while the context is open."""
    raise_file_limit(SPARE_FILES + 2 * len(cluster.hosts))
    pairs = {host.name: multiprocessing.Pipe() for host in cluster.hosts}
    process = multiprocessing.get_context("fork").Process(target=_serve, args=(cluster, pairs), daemon=True)
    process.start()
    for _, theirs in pairs.values():
        theirs.close()
    wires = {name: _Wire(ours) for name, (ours, _) in pairs.items()}

    def connect_all(hosts: Sequence[Host], **_: object) -> dict[str, SimulatedConnection]:
        return {host.name: SimulatedConnection(host.name, wires[host.name].execute) for host in hosts}

    try:
        with patch.object(connect, "connect_all", connect_all):
            yield
    finally:
        process.terminate()
        process.join()


def _serve(cluster: Cluster, pairs: Mapping[str, tuple[Line, Line]]) -> None:
    machines = installed(cluster)
    with DefaultSelector() as lines:
        for name, (ours, theirs) in pairs.items():
            ours.close()
            lines.register(theirs, EVENT_READ, machines[name])
        while True:
            for key, _ in lines.select():
                line = cast(Line, key.fileobj)
                line.send(run(key.data, line.recv()))


def installed(cluster: Cluster) -> Mapping[str, Machine]:
    """Create hosts on which all changes of `up` have been applied."""
    api, past = Api(cluster), _past()
    machines = {host.name: Machine(cluster, host, api, journal=[*past]) for host in cluster.hosts}
    plan = plan_ctx(
        cluster,
        {
            name: cast(Connection, SimulatedConnection(name, partial(run, machine)))
            for name, machine in machines.items()
        },
    ).plan
    for task in plan.tasks:
        for change in task.changes:
            machines[task.host].change(change.script)
    return machines


def _past() -> list[str]:
    """The journal that all hosts share."""
    entries = (
        JournalEntry(f"20261121-0346{run}-ab12", f"2026-11-21T03:46:{run}+00:00", "root@operations", "up", outcome, 650)
        for run in range(10, 10 + RUNS)
        for outcome in ("started", "ok")
    )
    return [f"{json.dumps(asdict(entry))}\n" for entry in entries]


def run(machine: Machine, script: str) -> bytes:
    """Run a script on a simulated host and return its output."""
    answers = answer(machine, script)
    if answers is not None:
        return answers
    machine.change(script)
    return "".join(f"{line}\n" for line in _MADE.findall(script)).encode() + (
        output(machine, script) or tested(machine, script)
    )
