"""Lets the pytest processes of `verify` run commands over the main process's SSH connections.

A test process has no connections or credentials. It sends each command through a pipe to this process, which runs it on
its single connection to the host. Any pipe can serve any host.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection as Pipe
from queue import SimpleQueue
from typing import Protocol

from kbootstrap.errors import CommandFailed, KbootstrapError, Unreachable
from kbootstrap.shell import Script
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Connection, Result

MAX_CONCURRENT = 32
"""Concurrent commands per process, each with its own pipe. A new process can receive at most 256 pipes."""


class Remote(Protocol):
    """The part of a Connection that tests use."""

    @property
    def name(self) -> str: ...

    def run(self, command: Script, *, timeout: float = COMMAND_TIMEOUT) -> Result: ...

    def run_script(self, script: Script, *, timeout: float = COMMAND_TIMEOUT) -> Result: ...


@dataclass(frozen=True, slots=True)
class _Call:
    host: str
    text: Script
    script: bool
    timeout: float


def serve_commands(connections: Mapping[str, Connection], pipe: Pipe, lost: dict[str, Unreachable]) -> None:
    """Run the commands received through the pipe on their hosts' connections, until the other end is closed.

    A host in `lost` is not tried again: otherwise every test would wait for it to time out.
    """
    with pipe, suppress(EOFError, OSError):
        while True:
            call: _Call = pipe.recv()
            pipe.send(_execute(connections[call.host], call, lost))


def _execute(connection: Connection, call: _Call, lost: dict[str, Unreachable]) -> Result | KbootstrapError:
    if call.host in lost:
        return _picklable(lost[call.host])
    try:
        if call.script:
            return connection.run_script(call.text, timeout=call.timeout)
        return connection.run(call.text, timeout=call.timeout)
    except KbootstrapError as error:
        if isinstance(error, Unreachable):
            lost[call.host] = error
        return _picklable(error)


def _picklable(error: KbootstrapError) -> KbootstrapError:
    """Copy an error to a base class: pickle cannot recreate subclasses that have constructors of their own."""
    kind = Unreachable if isinstance(error, Unreachable) else CommandFailed
    return kind(error.message, host=error.host, command=error.command, output=error.output, hint=error.hint)


def borrow_connections(hosts: Iterable[str], pipes: Iterable[Pipe]) -> dict[str, Remote]:
    """Return a Remote per host that sends its commands through the pipes to `serve_commands` in the main process."""
    free: SimpleQueue[Pipe] = SimpleQueue()
    for pipe in pipes:
        free.put(pipe)
    return {name: _BorrowedConnection(name, free) for name in hosts}


@dataclass(frozen=True, slots=True)
class _BorrowedConnection:
    name: str
    free: SimpleQueue[Pipe]

    def run(self, command: Script, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        return self._send(_Call(self.name, command, False, timeout))

    def run_script(self, script: Script, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        return self._send(_Call(self.name, script, True, timeout))

    def _send(self, call: _Call) -> Result:
        pipe = self.free.get()
        try:
            pipe.send(call)
            response: Result | KbootstrapError = pipe.recv()
        except (EOFError, OSError) as error:
            raise Unreachable(
                "the kbootstrap process that holds the test's SSH connection is gone", host=self.name
            ) from error
        finally:
            self.free.put(pipe)
        if isinstance(response, KbootstrapError):
            raise response
        return response
