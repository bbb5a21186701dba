"""Runs pytest sessions in separate processes, because pytest cannot run in parallel threads.

The processes are forked from a server that has already imported pytest and shares no connections, keys or threads with
this process. They run commands on hosts through this process (see `serve_commands`).
"""

import multiprocessing
import os
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from multiprocessing import forkserver
from multiprocessing.connection import Connection as Pipe
from multiprocessing.connection import wait
from multiprocessing.context import ForkServerProcess
from threading import Lock, Thread

from kbootstrap.errors import Unreachable
from kbootstrap.transport.connection import Connection
from kbootstrap.verify.remote import MAX_CONCURRENT, borrow_connections, serve_commands
from kbootstrap.verify.reports.report import CaseOutcome, Reason, failed
from kbootstrap.verify.runner.session import SessionSpec, run_session
from kbootstrap.verify.runner.user_tests import run_user_tests

SESSION_SECONDS = 240.0
"""Timeout for a session, before the inventory's timeout scale; a whole verification takes less than half a minute."""

HOST_SECONDS = 1.0
"""Session timeout per host, used if the total exceeds SESSION_SECONDS: many hosts are queried in batches."""

CLEANUP_SECONDS = 45.0
"""Timeout for an interrupted session to clean up, before scaling: deleting a namespace takes up to 30 s."""


def prepare() -> None:
    """Start multiprocessing's fork server for the pytest sessions early, so that its imports overlap other work."""
    multiprocessing.get_context("forkserver").set_forkserver_preload(["__main__", __name__, f"{__package__}.preload"])
    forkserver.ensure_running()


@dataclass(slots=True)
class SessionPool:
    """Runs each pytest session in its own process, and can interrupt all of them."""

    scale: float = 1.0
    lost: dict[str, Unreachable] = field(default_factory=dict)
    """The hosts that became unreachable in any session."""
    _lock: Lock = field(default_factory=Lock)
    """Also held while checking whether a process has ended: starting a process reads the others' exit codes from their
    pipes, and a second reader gets 255."""
    _running: set[ForkServerProcess] = field(default_factory=set)
    _interrupted: bool = False

    def run(
        self, spec: SessionSpec, connections: Mapping[str, Connection], on_outcome: Callable[[CaseOutcome], None]
    ) -> None:
        """Run a pytest session in a new process and pass its outcomes to `on_outcome`. Thread-safe."""
        context = multiprocessing.get_context("forkserver")
        reader, writer = context.Pipe(duplex=False)
        pipes = [context.Pipe() for _ in spec.hosts[:MAX_CONCURRENT]]
        process = context.Process(
            target=_session_main, args=(spec, [child_end for _, child_end in pipes], writer), daemon=True
        )
        if not self._start(process):
            return
        writer.close()
        for parent_end, child_end in pipes:
            child_end.close()
            Thread(
                target=serve_commands,
                args=(connections, parent_end, self.lost),
                name=f"lend {spec.subject}",
                daemon=True,
            ).start()
        try:
            problem = self._listen(process, reader, on_outcome, max(SESSION_SECONDS, HOST_SECONDS * len(spec.hosts)))
        finally:
            with self._lock:
                self._running.discard(process)
        if problem and not self._interrupted:
            what = f"the tests of {spec.user_tests}" if spec.user_tests else "the suites"
            on_outcome(failed(spec.subject, "session", f"{what} run to completion", Reason(problem)))

    def interrupt(self, number: signal.Signals = signal.SIGINT) -> None:
        """Send a signal to all pytest processes, and start no more. After SIGINT they clean up and exit."""
        with self._lock:
            self._interrupted = True
            for process in self._running:
                _signal(process, number)

    def _start(self, process: ForkServerProcess) -> bool:
        with self._lock:
            if not self._interrupted:
                process.start()
                self._running.add(process)
            return not self._interrupted

    def _listen(
        self, process: ForkServerProcess, reader: Pipe, on_outcome: Callable[[CaseOutcome], None], seconds: float
    ) -> str | None:
        """Forward test outcomes until the process closes its pipe. Return a message if it timed out or crashed."""
        seconds *= self.scale
        if not _drain(reader, seconds, on_outcome):
            with self._lock:
                _signal(process, signal.SIGINT)
            if not _drain(reader, CLEANUP_SECONDS * self.scale, on_outcome):
                process.kill()
            return f"the tests did not finish within {seconds:.0f} s"
        wait([process.sentinel], CLEANUP_SECONDS * self.scale)
        with self._lock:
            code = process.exitcode
        return None if code == 0 else f"the process that ran the tests exited with {code}"


def _drain(reader: Pipe, seconds: float, on_outcome: Callable[[CaseOutcome], None]) -> bool:
    """Pass test outcomes from the pipe to `on_outcome` until it is closed; False if it is open after `seconds`."""
    deadline = time.monotonic() + seconds
    try:
        while reader.poll(max(0.0, deadline - time.monotonic())):
            on_outcome(reader.recv())
    except EOFError, OSError:
        return True
    return False


def _signal(process: ForkServerProcess, number: signal.Signals) -> None:
    if process.pid is not None and process.is_alive():
        os.kill(process.pid, number)


def _session_main(spec: SessionSpec, pipes: Sequence[Pipe], writer: Pipe) -> None:
    """Run a pytest session in its child process, and send each outcome to the parent through `writer`."""
    os.setpgrp()  # only the parent gets the terminal's Ctrl-C; it forwards it once
    for name in ("PYTEST_ADDOPTS", "PYTEST_PLUGINS"):
        os.environ.pop(name, None)

    def on_outcome(outcome: CaseOutcome) -> None:
        with suppress(OSError):  # the parent was killed, and this session will end soon
            writer.send(outcome)

    remotes = borrow_connections(spec.hosts, pipes)
    with suppress(KeyboardInterrupt):
        if spec.user_tests is None:
            run_session(spec, remotes, on_outcome)
        else:
            run_user_tests(spec.user_tests, spec, remotes[spec.subject], on_outcome)
    writer.close()
