"""SSH tunnels in a separate process, so that work in the main process does not distort measurements through them.

Python threads share the GIL. While the main process gathered facts from all hosts, requests through its own tunnels
were delayed by up to 1.6 s (measured on two cores).
"""

import gc
import multiprocessing
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from multiprocessing.connection import Connection as Pipe

from kbootstrap.errors import KbootstrapError, Unreachable
from kbootstrap.model.cluster import Host
from kbootstrap.priority import go_first
from kbootstrap.transport.forward import Address, tunnel
from kbootstrap.transport.timeouts import Timeouts
lazy from kbootstrap.transport.dial import Dialer

START_SECONDS = 30.0
"""Timeout for the process to start and connect; this takes half a second on an idle machine."""
END_SECONDS = 5.0

OpenTunnels = Callable[[Host, Sequence[Address]], tuple[int, ...]]
"""Returns a local loopback port for each address, as seen from the host. Raises Unreachable."""


@contextmanager
def isolated_tunnels(timeouts: Timeouts) -> Iterator[OpenTunnels]:
    """Start the tunnel process, and yield the function that opens tunnels in it. They last until the context ends.

    Each call uses a separate SSH connection as the login user, without root. The process exits when this one dies.
    """
    context = multiprocessing.get_context("spawn")  # a fork would inherit locks held by other threads
    ours, theirs = context.Pipe()
    process = context.Process(target=_serve_tunnels, args=(timeouts, theirs), daemon=True)
    process.start()
    theirs.close()
    try:
        yield partial(_request_ports, ours)
    finally:
        ours.close()
        process.join(END_SECONDS)
        process.kill()
        process.join()


@dataclass(frozen=True, slots=True)
class _Failed:
    message: str
    hint: str | None = None


def _request_ports(pipe: Pipe, host: Host, remotes: Sequence[Address]) -> tuple[int, ...]:
    login = replace(host, labels={}, taints=(), variables={})  # these fields may not be picklable
    try:
        pipe.send((login, tuple(remotes)))
        reply = pipe.recv() if pipe.poll(START_SECONDS) else _Failed(f"no SSH tunnel after {START_SECONDS:.0f} s")
    except EOFError, OSError:
        reply = _Failed("the SSH tunnel process exited before it opened the tunnels")
    if isinstance(reply, _Failed):
        raise Unreachable(reply.message, host=host.name, hint=reply.hint)
    ports: tuple[int, ...] = reply
    return ports


def _serve_tunnels(timeouts: Timeouts, pipe: Pipe) -> None:
    """Run the tunnel process until the other end of the pipe is closed."""
    os.setsid()  # only the parent process handles Ctrl-C
    go_first()
    gc.freeze()  # a collection that scans all imported objects would delay requests
    dialer = Dialer(timeouts)
    with suppress(EOFError, OSError), ExitStack() as stack:
        while True:
            host, remotes = pipe.recv()
            try:
                link = dialer.open(host)
            except KbootstrapError as error:
                pipe.send(_Failed(error.message, error.hint))
                continue
            stack.callback(dialer.close, link)
            pipe.send(tuple(stack.enter_context(tunnel(link.transport, remote)) for remote in remotes))
