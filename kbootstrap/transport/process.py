"""Execution of one command on a channel: send its input, collect its output and enforce its timeout."""

import itertools
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass

from paramiko import Channel, SSHException, Transport

from kbootstrap.errors import Unreachable
from kbootstrap.transport.capture import Capture, LineSplitter
from kbootstrap.transport.channel import NoResponse, OrderedChannel
from kbootstrap.transport.mark import Marker, OutputFilter
from kbootstrap.transport.shell import GRACE_SECONDS, PROMPT, Invocation

CHUNK = 128 * 1024
"""Bytes read or sent at once: a few SSH packets."""

LINGER_SECONDS = 3.0
"""Seconds to wait for more output after the exit code, if a background process keeps the stream open."""

STOPPING_SECONDS = GRACE_SECONDS + 2.0
"""Seconds to wait for a command to exit after it is signaled to stop."""


@dataclass(frozen=True, slots=True)
class ProcessOutcome:
    """The result of a process. `exit_code` is None if it was killed by a signal or the connection was lost.

    If the command never started, the output is what the SSH login printed.
    """

    begun: bool
    exit_code: int | None
    stdout: bytes
    stderr: bytes
    truncated: bool
    timed_out: bool

    @property
    def status(self) -> str:
        """How the process ended, for the log."""
        if self.timed_out:
            return "timed out"
        return "killed or disconnected" if self.exit_code is None else f"exit code {self.exit_code}"

    @property
    def output(self) -> str:
        """Both streams combined, for display."""
        parts = (part.decode(errors="replace").strip() for part in (self.stdout, self.stderr))
        return "\n".join(part for part in parts if part)


def execute(
    transport: Transport,
    invocation: Invocation,
    payload: Iterable[bytes],
    timeout: float,
    on_line: Callable[[str], None] | None = None,
) -> ProcessOutcome:
    """Run an invocation with its payload, for at most `timeout` seconds. Raises Unreachable (with no host set)."""
    with _translate_errors(), closing(_session(transport)) as channel:
        channel.exec_command(invocation.line)
        return Process(channel, invocation.mark, timeout, on_line).finish(invocation, payload)


@contextmanager
def hold_open(transport: Transport, invocation: Invocation, timeout: float) -> Iterator[ProcessOutcome]:
    """Start an invocation that blocks on its input, yield its output up to the first line, and stop it afterward.

    Raises Unreachable (with no host set).
    """
    with _translate_errors():
        channel = _session(transport)
    try:
        with _translate_errors():
            channel.exec_command(invocation.line)
            outcome = Process(channel, invocation.mark, timeout).first_line(invocation)
        yield outcome
    finally:
        _release(channel)


def _release(channel: Channel) -> None:
    """Send EOF to a command started by `hold_open`, and wait for it to exit and so release its lock, if any."""
    with suppress(SSHException, OSError, EOFError), closing(channel):
        channel.shutdown_write()
        channel.status_event.wait(STOPPING_SECONDS)


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Convert paramiko's exceptions to Unreachable."""
    try:
        yield
    except NoResponse as error:
        raise Unreachable(
            "sshd stopped responding",
            hint="the host may be out of memory, or its disk may hang: check its console",
        ) from error
    except TimeoutError:
        raise
    except (SSHException, EOFError, OSError) as error:
        raise Unreachable(f"the connection was lost: {str(error) or 'the host closed it'}") from error


class SessionRefused(Unreachable):
    """sshd refuses to open another channel on a healthy connection. Nothing was sent or run."""


def _session(transport: Transport) -> OrderedChannel:
    """Open a session channel. Raises SessionRefused."""
    try:
        channel = transport.open_session()
    except SSHException as error:
        # Not always a ChannelException: of two concurrent refusals, paramiko keeps the reason for only one.
        if transport.is_active() and not isinstance(error, NoResponse):
            hint = "raise MaxSessions in the host's sshd_config (the default is 10)"
            raise SessionRefused(f"sshd refused another session: {error}", hint=hint) from error
        raise
    assert isinstance(channel, OrderedChannel)  # noqa: S101 - for mypy
    return channel


class _OutputEvent(threading.Event):
    """An event set when output arrives on either stream and at EOF; `wait_and_clear` resets it.

    Channel.fileno() works for one stream. With two, paramiko occasionally loses a wake-up.
    """

    def clear(self) -> None:
        """Do nothing. paramiko calls this when one stream is empty, but the other may not be."""

    def wait_and_clear(self, timeout: float) -> None:
        """Wait for the event, then reset it before the caller reads the output."""
        self.wait(timeout)
        super().clear()


class Process:
    """A command started on the SSH `channel`. Login shell output before and after it, such as banners, is removed."""

    def __init__(
        self, channel: OrderedChannel, mark: Marker, timeout: float, on_line: Callable[[str], None] | None = None
    ) -> None:
        self._channel = channel
        self._output_event = _OutputEvent()
        channel.in_buffer.set_event(self._output_event)
        channel.in_stderr_buffer.set_event(self._output_event)
        self._deadline = time.monotonic() + timeout
        self._timed_out = False
        self._out, self._err = OutputFilter(mark), OutputFilter(mark)
        self._stdout, self._stderr = Capture(), Capture()
        self._lines = LineSplitter(on_line) if on_line else None

    def finish(self, invocation: Invocation, payload: Iterable[bytes]) -> ProcessOutcome:
        """Send the command's input and return its outcome once it exits. Stop the command at the deadline.

        The wrapper on the host (see shell.py) prints only its markers until it has read all input, so sending first
        and reading afterward cannot deadlock.
        """
        try:
            self._send(invocation, payload)
        except TimeoutError:
            self._stop()
        ended = self._read()
        if not ended and not self._timed_out:
            self._stop()
            self._read()
        return self._outcome()

    def first_line(self, invocation: Invocation) -> ProcessOutcome:
        """Send the invocation, and return the outcome so far once the command prints a line, exits or times out."""
        lines: list[str] = []
        self._lines = LineSplitter(lines.append)
        try:
            self._send(invocation, ())
            self._timed_out = not self._read(lambda: bool(lines))
        except TimeoutError:
            self._timed_out = True
        return self._outcome()

    def _outcome(self) -> ProcessOutcome:
        self._capture(self._out.finish(), self._err.finish())
        if self._lines:
            self._lines.finish()
        return ProcessOutcome(
            self._out.begun,
            self._exit_code(),
            self._stdout.content(),
            self._stderr.content(),
            self._stdout.truncated or self._stderr.truncated or (self._err.ended and not self._out.ended),
            self._timed_out,
        )

    def _exit_code(self) -> int | None:
        for stream in (self._out, self._err):
            if stream.exit_code is not None:
                return stream.exit_code
        code = self._channel.exit_status if self._channel.exit_status_ready() else -1
        # Exit code 0 from a login wrapper does not mean that an unfinished command succeeded.
        return None if code < 0 or (code == 0 and self._out.begun) else code

    def _send(self, invocation: Invocation, payload: Iterable[bytes]) -> None:
        """Send the sudo password, command and payload. Raises TimeoutError if that is not done by the deadline."""
        try:
            if invocation.password:
                self._feed((invocation.password,))
                if not self._read(lambda: self._out.begun or self._err.count(PROMPT) > 1):
                    raise TimeoutError
                if not self._out.begun:
                    # Wrong password. Some sudo-rs versions count EOF as further attempts, which locks accounts.
                    self._channel.signal("KILL")
                    self._channel.shutdown_write()
                    return
            self._feed(itertools.chain((invocation.before,), payload, (invocation.after,)))
        except TimeoutError:
            raise
        except OSError:
            return  # the command exited before reading its input; its output gives the reason

    def _feed(self, parts: Iterable[bytes]) -> None:
        for part in parts:
            view = memoryview(part)
            for start in range(0, len(view), CHUNK):
                # Past the deadline, the timeout 0 means non-blocking to paramiko, which raises the same TimeoutError.
                self._channel.settimeout(max(0.0, self._deadline - time.monotonic()))
                self._channel.sendall(bytes(view[start : start + CHUNK]))

    def _stop(self) -> None:
        """Stop a command that timed out: send EOF, on which its wrapper on the host (see shell.py) terminates it."""
        self._timed_out = True
        self._deadline = time.monotonic() + STOPPING_SECONDS
        self._channel.shutdown_write()

    def _read(self, enough: Callable[[], bool] = lambda: False) -> bool:
        """Read until `enough()`, or until both streams end and the exit code arrives. Return False on timeout."""
        channel = self._channel
        quiet_since = time.monotonic()
        while not channel.eof_received and not channel.closed:
            now = time.monotonic()
            if enough() or (channel.exit_status_ready() and now - quiet_since > LINGER_SECONDS):
                return True
            if now >= self._deadline:
                return False
            self._output_event.wait_and_clear(min(self._deadline - now, LINGER_SECONDS))
            while self._receive() and time.monotonic() < self._deadline:
                quiet_since = time.monotonic()
        while self._receive():
            pass
        return channel.status_event.wait(max(0.0, self._deadline - time.monotonic()))

    def _receive(self) -> bool:
        """Read a chunk of any available output. Return whether there was any."""
        out = self._channel.recv(CHUNK) if self._channel.recv_ready() else b""
        err = self._channel.recv_stderr(CHUNK) if self._channel.recv_stderr_ready() else b""
        self._capture(self._out.feed(out), self._err.feed(err))
        return bool(out or err)

    def _capture(self, out: bytes, err: bytes) -> None:
        self._stdout.add(out)
        self._stderr.add(err)
        if self._lines:
            self._lines.add(out)
