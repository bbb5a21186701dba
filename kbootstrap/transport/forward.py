"""TCP forwarding over an SSH connection (`ssh -L` and `ssh -R`). Its threads exit with the connection."""

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from multiprocessing.connection import wait

from paramiko import Channel, ChannelException, SSHException, Transport
from paramiko.common import OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED

from kbootstrap.errors import Unreachable
from kbootstrap.transport.channel import NoResponse, ordered
from kbootstrap.transport.connection import DialFailed, Stream

LOOPBACK = "127.0.0.1"

CHUNK = 256 * 1024
"""Bytes copied at once."""

CONNECT_SECONDS = 10.0
"""Timeout for connecting to the local end of a forwarded port."""

Address = tuple[str, int]
Admit = Callable[[socket.socket], bytes | None]
"""Gets a new client, and returns the first bytes to send for it, or None to close its connection. May raise OSError."""


class Pipes:
    """The open forwarded connections. Each uses two threads, one per direction."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open: set[tuple[socket.socket, Stream]] = set()
        self._closed = False

    def join(self, local: socket.socket, channel: Stream) -> None:
        """Copy bytes in both directions until both sides have closed."""
        pair = (local, channel)
        with self._lock:
            if self._closed:
                _close_pair(pair)
                return
            self._open.add(pair)
        outward = threading.Thread(target=_copy, args=(local.recv, channel.sendall, channel), daemon=True)
        outward.start()
        _copy(channel.recv, local.sendall, local)
        outward.join()
        with self._lock:
            self._open.discard(pair)
        _close_pair(pair)

    def close(self) -> None:
        """Close all forwarded connections."""
        with self._lock:
            self._closed = True
            pairs = list(self._open)
        for pair in pairs:
            _close_pair(pair)


def _copy(read: Callable[[int], bytes], write: Callable[[bytes], None], target: Stream) -> None:
    """Copy bytes from `read` to `write` until EOF, then half-close `target` so the other direction can continue."""
    with suppress(OSError, EOFError, SSHException):
        while chunk := read(CHUNK):
            write(chunk)
    with suppress(OSError, EOFError, SSHException):
        target.shutdown(socket.SHUT_WR)


def _close_pair(pair: tuple[socket.socket, Stream]) -> None:
    local, channel = pair
    with suppress(OSError):
        # Wakes the thread that reads it; closing alone does not.
        local.shutdown(socket.SHUT_RDWR)
    local.close()
    close_stream(channel)


def close_stream(channel: Stream) -> None:
    """Close a stream, even if its SSH connection is already lost."""
    with suppress(OSError, EOFError, SSHException):
        channel.close()


def open_stream(transport: Transport, remote: Address, timeout: float | None = None) -> Stream:
    """Open a TCP connection from the host to `remote`. Raises DialFailed, or Unreachable for an SSH problem."""
    try:
        return transport.open_channel("direct-tcpip", remote, (LOOPBACK, 0), timeout=timeout)
    except (SSHException, EOFError, OSError) as error:
        if not transport.is_active():
            raise Unreachable("the connection was lost") from error
        if isinstance(error, ChannelException) and error.code == OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED:
            raise Unreachable(
                "sshd does not allow TCP forwarding",
                hint="set `AllowTcpForwarding yes` in the host's sshd_config; check also DisableForwarding,"
                " PermitOpen and the options of your key in authorized_keys",
            ) from error
        outcome = "timed out" if isinstance(error, NoResponse) else "failed"
        raise DialFailed(f"the connection to {remote[0]}:{remote[1]} {outcome}") from error


@contextmanager
def tunnel(transport: Transport, remote: Address) -> Iterator[int]:
    """Yield a local loopback port that forwards to `remote`, an address as seen from the host."""
    with listen(0) as listener, forward(listener, lambda: open_stream(transport, remote)):
        yield listener.getsockname()[1]


def listen(port: int) -> socket.socket:
    """Listen on a local loopback port; port 0 picks a free one. Raises OSError."""
    return socket.create_server((LOOPBACK, port), backlog=128)


@contextmanager
def forward(listener: socket.socket, dial: Callable[[], Stream], admit: Admit = lambda _: b"") -> Iterator[None]:
    """Forward each connection that `listener` accepts to a new stream from `dial`, while the context is open."""
    pipes = Pipes()
    stop, stopped = socket.socketpair()  # shutting down the listener would end accept() only on Linux
    serve = partial(_forward_outbound, dial=dial, admit=admit, pipes=pipes)
    thread = threading.Thread(target=_accept, args=(listener, stopped, serve), daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.close()
        thread.join()
        pipes.close()


def _accept(listener: socket.socket, stopped: socket.socket, serve: Callable[[socket.socket], None]) -> None:
    with stopped, suppress(OSError):
        listener.setblocking(False)
        while stopped not in wait([listener, stopped]):
            with suppress(BlockingIOError, ConnectionAbortedError):  # the client has already given up
                local, _ = listener.accept()
                local.setblocking(True)  # on macOS it inherits the listener's mode
                threading.Thread(target=serve, args=(local,), daemon=True).start()


def _forward_outbound(local: socket.socket, dial: Callable[[], Stream], admit: Admit, pipes: Pipes) -> None:
    try:
        local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if (first := admit(local)) is None:
            local.close()
            return
        channel = dial()
    except DialFailed, Unreachable, OSError:
        # The remote end refused: close the local client's connection.
        local.close()
        return
    with suppress(OSError, EOFError, SSHException):  # `join` then finds the stream closed
        channel.sendall(first)
    pipes.join(local, channel)


class ReverseTunnels:
    """Loopback ports on the host that forward to local ports. paramiko allows only one handler per connection."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self._lock = threading.Lock()
        self._served: dict[int, tuple[int, Pipes]] = {}

    @contextmanager
    def serve(self, local_port: int) -> Iterator[int]:
        """Yield a loopback port on the host that forwards to `local_port`. Raises Unreachable if sshd refuses."""
        pipes = Pipes()
        with self._lock:
            try:
                port = self.transport.request_port_forward(LOOPBACK, 0, self._on_channel)
            except (SSHException, EOFError, OSError) as error:
                raise Unreachable(
                    f"sshd did not open a port for the reverse tunnel: {error}",
                    hint="allow it in the host's sshd_config: AllowTcpForwarding yes (or remote)",
                ) from error
            self._served[port] = (local_port, pipes)
        try:
            yield port
        finally:
            with self._lock:
                del self._served[port]
                with suppress(SSHException, EOFError, OSError):
                    self.transport.global_request("cancel-tcpip-forward", (LOOPBACK, port), wait=True)
            pipes.close()

    def _on_channel(self, channel: Channel, _origin: Address, server: Address) -> None:
        """Forward a new reverse-tunnel channel to its local port. Runs on paramiko's thread, so it must not block."""
        channel = ordered(channel)
        served = self._served.get(server[1])
        if served is None:
            close_stream(channel)
        else:
            threading.Thread(target=_forward_inbound, args=(channel, *served), daemon=True).start()


def _forward_inbound(channel: Channel, local_port: int, pipes: Pipes) -> None:
    try:
        local = socket.create_connection((LOOPBACK, local_port), CONNECT_SECONDS)
        local.settimeout(None)
        local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except OSError:
        close_stream(channel)
        return
    pipes.join(local, channel)
