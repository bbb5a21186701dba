"""One command on a channel: its input sent, its output collected, its deadline kept."""

import itertools
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass

import tenacity
from paramiko import Channel, SSHException, Transport

from kbootstrap.errors import Unreachable
from kbootstrap.transport.capture import Capture, Lines
from kbootstrap.transport.channel import OrderedChannel, Silent
from kbootstrap.transport.mark import Mark, Marked
from kbootstrap.transport.shell import ENDING_SECONDS, PROMPT, Invocation

CHUNK = 128 * 1024
"""Bytes read or sent at once: a few SSH packets."""

LINGER_SECONDS = 3.0
"""How long output may still be on its way after the exit code, when something in the background holds it open."""

SESSION_PATIENCE = 10.0
"""Seconds to wait for a free session."""

STOPPING_SECONDS = ENDING_SECONDS + 2.0
"""How long a command that was told to stop may take to be gone."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a process ended. `exit_code` is None when it did not say: a signal, or the connection was lost.

    Where the login did not even begin it, the output is the login's.
    """

    begun: bool
    exit_code: int | None
    stdout: bytes
    stderr: bytes
    truncated: bool
    timed_out: bool

    @property
    def output(self) -> str:
        """Both streams, for people."""
        parts = (part.decode(errors="replace").strip() for part in (self.stdout, self.stderr))
        return "\n".join(part for part in parts if part)


def execute(
    transport: Transport,
    invocation: Invocation,
    payload: Iterable[bytes],
    timeout: float,
    on_line: Callable[[str], None] | None = None,
) -> Outcome:
    """Runs an invocation with its payload, for at most `timeout` seconds. Raises Unreachable (without the host)."""
    with _lost_connection(), closing(_session(transport)) as channel:
        channel.exec_command(invocation.line)
        return Process(channel, invocation.mark, timeout, on_line).finish(invocation, payload)


@contextmanager
def held(transport: Transport, invocation: Invocation, timeout: float) -> Iterator[Outcome]:
    """Starts an invocation that waits on its input, yields what came up to its first line, and ends it afterwards.

    Raises Unreachable (without the host).
    """
    with _lost_connection():
        channel = _session(transport)
    try:
        with _lost_connection():
            channel.exec_command(invocation.line)
            outcome = Process(channel, invocation.mark, timeout).first_line(invocation)
        yield outcome
    finally:
        _end(channel)


def _end(channel: Channel) -> None:
    """Ends its input, and waits for the end of the command: what it held is free again."""
    with suppress(SSHException, OSError, EOFError), closing(channel):
        channel.shutdown_write()
        channel.status_event.wait(STOPPING_SECONDS)


@contextmanager
def _lost_connection() -> Iterator[None]:
    """Turns what paramiko raises into Unreachable."""
    try:
        yield
    except Silent as error:
        raise Unreachable(
            "its sshd no longer answers",
            hint="a host that is out of memory, or whose disk hangs, does that: see its console",
        ) from error
    except _SessionRefused as error:
        raise Unreachable(
            f"its sshd refuses another session: {error}",
            hint="raise MaxSessions in its sshd_config (10 is usual)",
        ) from error
    except TimeoutError:
        raise
    except (SSHException, EOFError, OSError) as error:
        raise Unreachable(f"the connection was lost: {str(error) or 'the host closed it'}") from error


@contextmanager
def _ended_early() -> Iterator[None]:
    """A command that ends before it has taken its input: its output says why."""
    try:
        yield
    except TimeoutError:
        raise
    except OSError:
        return


class _SessionRefused(Exception):
    """sshd opens no further channel on a connection that is well."""


@tenacity.retry(
    retry=tenacity.retry_if_exception_type(_SessionRefused),
    wait=tenacity.wait_random_exponential(multiplier=0.05, max=1.0),
    stop=tenacity.stop_after_delay(SESSION_PATIENCE),
    reraise=True,
)
def _session(transport: Transport) -> OrderedChannel:
    """A channel; waits where sshd allows fewer than we use, or has not yet counted down."""
    try:
        channel = transport.open_session()
    except SSHException as error:
        # Not always a ChannelException: of two refusals at once, paramiko knows the reason of one.
        if transport.is_active() and not isinstance(error, Silent):
            raise _SessionRefused(str(error)) from error
        raise
    assert isinstance(channel, OrderedChannel)  # noqa: S101 - for mypy
    return channel


class _Arrivals(threading.Event):
    """Set whenever output arrives on either stream, and at the end of both; `take` resets it.

    Channel.fileno() would do for one stream. For two, paramiko loses a wake-up now and then.
    """

    def clear(self) -> None:
        """For paramiko, which clears it when one stream is empty: the other may not be."""

    def take(self, timeout: float) -> None:
        """Waits for it, and resets it before what has arrived is read."""
        self.wait(timeout)
        super().clear()


class Process:
    """A command that was started on `channel`. What its login prints around it is left out."""

    def __init__(
        self, channel: OrderedChannel, mark: Mark, timeout: float, on_line: Callable[[str], None] | None = None
    ) -> None:
        self._channel = channel
        self._arrivals = _Arrivals()
        channel.in_buffer.set_event(self._arrivals)
        channel.in_stderr_buffer.set_event(self._arrivals)
        self._deadline = time.monotonic() + timeout
        self._timed_out = False
        self._out, self._err = Marked(mark), Marked(mark)
        self._stdout, self._stderr = Capture(), Capture()
        self._lines = Lines(on_line) if on_line else None

    def finish(self, invocation: Invocation, payload: Iterable[bytes]) -> Outcome:
        """Sends the input, reads until the process has ended, or past the deadline makes it end.

        The wrapper on the host (see shell.py) reads all input before it prints more than its marks, so that sending
        first and reading then cannot block both sides.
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

    def first_line(self, invocation: Invocation) -> Outcome:
        """Sends the input, and reads until there is a line, or no more to come."""
        lines: list[str] = []
        self._lines = Lines(lines.append)
        try:
            self._send(invocation, ())
            self._timed_out = not self._read(lambda: bool(lines))
        except TimeoutError:
            self._timed_out = True
        return self._outcome()

    def _outcome(self) -> Outcome:
        self._keep(self._out.finish(), self._err.finish())
        if self._lines:
            self._lines.finish()
        return Outcome(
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
        # That of a login's wrapper says nothing good of a command that did not come to its end.
        return None if code < 0 or (code == 0 and self._out.begun) else code

    def _send(self, invocation: Invocation, payload: Iterable[bytes]) -> None:
        """Raises TimeoutError when not all of it was taken before the deadline."""
        with _ended_early():
            self._give(invocation, payload)

    def _give(self, invocation: Invocation, payload: Iterable[bytes]) -> None:
        if invocation.password:
            self._feed((invocation.password,))
            if not self._read(lambda: self._out.begun or self._err.count(PROMPT) > 1):
                raise TimeoutError
            if not self._out.begun:
                # It was refused. Some sudo-rs take the end of the input for further tries, which lock accounts.
                self._channel.signal("KILL")
                self._channel.shutdown_write()
                return
        self._feed(itertools.chain((invocation.before,), payload, (invocation.after,)))

    def _feed(self, parts: Iterable[bytes]) -> None:
        for part in parts:
            view = memoryview(part)
            for start in range(0, len(view), CHUNK):
                # A time already past would mean "do not block" to paramiko, which raises the same TimeoutError.
                self._channel.settimeout(max(0.0, self._deadline - time.monotonic()))
                self._channel.sendall(bytes(view[start : start + CHUNK]))

    def _stop(self) -> None:
        """End-of-file tells the wrapper to end the command; see shell.py."""
        self._timed_out = True
        self._deadline = time.monotonic() + STOPPING_SECONDS
        self._channel.shutdown_write()

    def _read(self, enough: Callable[[], bool] = lambda: False) -> bool:
        """Reads until it is enough, or to the end of both streams and the exit code. False: the deadline came first."""
        channel = self._channel
        quiet_since = time.monotonic()
        while not channel.eof_received and not channel.closed:
            now = time.monotonic()
            if enough() or (channel.exit_status_ready() and now - quiet_since > LINGER_SECONDS):
                return True
            if now >= self._deadline:
                return False
            self._arrivals.take(min(self._deadline - now, LINGER_SECONDS))
            while self._take() and time.monotonic() < self._deadline:
                quiet_since = time.monotonic()
        while self._take():
            pass
        return channel.status_event.wait(max(0.0, self._deadline - time.monotonic()))

    def _take(self) -> bool:
        """Takes some of what has arrived, if anything."""
        out = self._channel.recv(CHUNK) if self._channel.recv_ready() else b""
        err = self._channel.recv_stderr(CHUNK) if self._channel.recv_stderr_ready() else b""
        self._keep(self._out.take(out), self._err.take(err))
        return bool(out or err)

    def _keep(self, out: bytes, err: bytes) -> None:
        self._stdout.add(out)
        self._stderr.add(err)
        if self._lines:
            self._lines.add(out)
