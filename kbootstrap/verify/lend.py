"""Connections lent to other processes.

A test process has neither connections nor logins: it asks this process, through a pipe, to run a command on the one
connection there is to a host. Any pipe serves any host.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection as Pipe
from queue import SimpleQueue
from typing import Protocol

from kbootstrap.errors import CommandFailed, KbootstrapError, Unreachable
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Connection, Result

AT_ONCE = 32
"""Commands of one process, each through a pipe of its own. A new process takes 256 pipes at most."""


class Remote(Protocol):
    """The part of a Connection that tests use."""

    @property
    def name(self) -> str: ...

    def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> Result: ...

    def run_script(self, script: str, *, timeout: float = COMMAND_TIMEOUT) -> Result: ...


@dataclass(frozen=True, slots=True)
class _Call:
    host: str
    text: str
    script: bool
    timeout: float


@dataclass(frozen=True, slots=True)
class _Failure:
    """An error as values: exceptions with keyword arguments do not survive the way between processes."""

    unreachable: bool
    message: str
    host: str | None
    command: str | None
    output: str | None
    hint: str | None

    @classmethod
    def of(cls, error: KbootstrapError) -> "_Failure":
        lost = isinstance(error, Unreachable)
        return cls(lost, error.message, error.host, error.command, error.output, error.hint)

    def error(self) -> KbootstrapError:
        kind = Unreachable if self.unreachable else CommandFailed
        return kind(self.message, host=self.host, command=self.command, output=self.output, hint=self.hint)


def lend(connections: Mapping[str, Connection], pipe: Pipe, lost: dict[str, Unreachable]) -> None:
    """Runs what is asked for through the pipe on the host's connection, until the other end is closed.

    A host that is `lost` once is not asked again: every test would wait for it anew.
    """
    with pipe, suppress(EOFError, OSError):
        while True:
            call: _Call = pipe.recv()
            pipe.send(_answer(connections[call.host], call, lost))


def _answer(connection: Connection, call: _Call, lost: dict[str, Unreachable]) -> Result | _Failure:
    if call.host in lost:
        return _Failure.of(lost[call.host])
    try:
        if call.script:
            return connection.run_script(call.text, timeout=call.timeout)
        return connection.run(call.text, timeout=call.timeout)
    except KbootstrapError as error:
        if isinstance(error, Unreachable):
            lost[call.host] = error
        return _Failure.of(error)


def borrowed(hosts: Iterable[str], pipes: Iterable[Pipe]) -> dict[str, Remote]:
    """The hosts' connections as a test process has them; `lend` is at the other end of each pipe."""
    free: SimpleQueue[Pipe] = SimpleQueue()
    for pipe in pipes:
        free.put(pipe)
    return {name: _Borrowed(name, free) for name in hosts}


@dataclass(frozen=True, slots=True)
class _Borrowed:
    name: str
    free: SimpleQueue[Pipe]

    def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        return self._ask(_Call(self.name, command, False, timeout))

    def run_script(self, script: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        return self._ask(_Call(self.name, script, True, timeout))

    def _ask(self, call: _Call) -> Result:
        pipe = self.free.get()
        try:
            pipe.send(call)
            answer: Result | _Failure = pipe.recv()
        except (EOFError, OSError) as error:
            raise Unreachable("the process that holds the connection is gone", host=self.name) from error
        finally:
            self.free.put(pipe)
        if isinstance(answer, _Failure):
            raise answer.error()
        return answer
