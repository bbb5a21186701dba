"""A testinfra backend that uses kbootstrap's connection to a host."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any

from testinfra.backend.base import BaseBackend, CommandResult
from testinfra.host import Host

from kbootstrap.errors import CommandFailed
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Result
from kbootstrap.verify.remote import Remote

COMMAND_SECONDS = 30.0
"""Timeout for a test's command, before the inventory's timeout scale: tests only read state."""


@dataclass(slots=True)
class LastCommand:
    """Holds the result of the last command that a test ran on a host, to show if the test fails."""

    last: Result | None = None


@dataclass(slots=True)
class RecordingRemote:
    """A wrapper of a host connection that stores the last command's result in `log`.

    With `cache`, each distinct command runs only once: testinfra reads many properties one by one from the same
    output, and a read-only suite does not need fresh results.
    """

    remote: Remote
    log: LastCommand
    cache: bool = False
    _results: dict[str, Result] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.remote.name

    def run(self, command: Script, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        result = self._results.get(command) or self.remote.run(command, timeout=timeout)
        if self.cache:
            self._results[command] = result
        self.log.last = result
        return result

    def prefetch(self, commands: Iterable[str], *, timeout: float) -> None:
        """Run read-only commands that print text in one round trip, and cache the results of those that succeed.

        A command that fails runs again when a test needs it, so that the test gets its exit code and errors.
        """
        wanted = list(dict.fromkeys(commands))
        each = sh(rt"""if (eval "$one") 2>/dev/null; then printf '\0ok\0'; else printf '\0failed\0'; fi""")
        try:
            batch = self.remote.run(sh(t"for one in {wanted}; do {each}; done"), timeout=timeout)
        except CommandFailed:  # one of them hangs, and only its own test should fail
            return
        fields = batch.stdout.split(b"\0")[:-1]
        if len(fields) == 2 * len(wanted):
            for command, output, status in zip(wanted, fields[::2], fields[1::2], strict=True):
                if status == b"ok":
                    self._results[command] = Result(self.name, command, 0, output, b"", 0.0)

    def run_script(self, script: Script, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        result = self.remote.run_script(script, timeout=timeout)
        self.log.last = None if "\n" in script else replace(result, command=script)
        return result


class ConnectionBackend(BaseBackend):  # type: ignore[misc]
    """Runs testinfra's commands as root over a connection, honoring its sudo, jump host and host key settings."""

    NAME = "kbootstrap"

    def __init__(self, remote: Remote, scale: float) -> None:
        super().__init__(remote.name)
        self._seconds = COMMAND_SECONDS * scale
        self._remote = remote

    def run(self, command: str, *args: str, **kwargs: Any) -> CommandResult:  # noqa: ANN401 - testinfra's
        line = Script(self.get_command(command, *args))  # testinfra has quoted the arguments
        result = self._remote.run(line, timeout=self._seconds)
        return self.result(result.exit_code, line.encode(), result.stdout, result.stderr)

    def decode(self, data: bytes) -> str:
        """Decode any output without failing; the base class would query the host for its encoding."""
        return data.decode(errors="replace")


def create_host(remote: Remote, scale: float) -> Host:
    """Create a testinfra host over `remote`, with command timeouts multiplied by `scale`."""
    backend = ConnectionBackend(remote, scale)
    host = Host(backend)
    backend.set_host(host)
    return host
