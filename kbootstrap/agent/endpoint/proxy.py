"""nginx's upstream list.

An excluded apiserver is a `backup` server: it gets a connection only when no other accepts it. So none is lost if the
agent fails.
"""

from __future__ import annotations

import fcntl
import os
import signal
from collections.abc import Collection, Iterator
from contextlib import contextmanager

from kbootstrap.agent.endpoint.config import LIST, SERVED, Config
from kbootstrap.agent.endpoint.store import Store, server_lines
from kbootstrap.agent.loop import Loop
from kbootstrap.agent.system import Failure, children, read, remove, write

RELOAD_TIMEOUT = 10


class Proxy:
    """The host's nginx, if it has one. Changes need the `lock`."""

    def __init__(self, config: Config, store: Store, loop: Loop) -> None:
        self._config, self._store, self._loop = config, store, loop
        self._list, self._served = f"{config.directory}/{LIST}", f"{config.directory}/{SERVED}"
        self._timeout = RELOAD_TIMEOUT * config.scale

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Exclude other processes from the state directory. Raises Failure on timeout."""
        os.makedirs(self._config.directory, exist_ok=True)
        with open(f"{self._config.directory}/lock", "ab") as file:
            if not self._loop.poll(lambda: _try_lock(file.fileno()), 3 * self._timeout):
                raise Failure(f"another process holds {file.name}")
            yield

    def serves(self, chosen: Collection[str]) -> bool:
        """Whether nginx is known to use exactly these apiservers."""
        return not self._config.pidfile or server_lines(self._list) == server_lines(self._served) == self._lines(chosen)

    def write_list(self) -> str:
        """Write the list for nginx's next start or reload, and return it."""
        text = "".join(f"{line}\n" for line in self._lines(self._store.chosen()))
        remove(self._served)
        if read(self._list) != text:
            write(self._list, text)
        return text

    def update(self) -> None:
        """Reload nginx if its list is out of date. Raises Failure."""
        if not self.serves(self._store.chosen()):
            self.reload()

    def reload(self) -> None:
        """Reload nginx if it runs, and wait until its old workers accept no connections. Raises Failure.

        nginx itself tests the configuration, and keeps the old one if that fails.
        """
        text, pid = self.write_list(), read(self._config.pidfile).strip()
        if not (pid.isdecimal() and read(f"/proc/{pid}/cmdline").startswith("nginx: master")):
            return
        master = int(pid)
        old = _workers(master)
        os.kill(master, signal.SIGHUP)

        def is_done() -> bool:
            workers = _workers(master)
            return workers.isdisjoint(old) if workers else not read(f"/proc/{master}/cmdline")

        if not self._loop.poll(is_done, self._timeout):
            raise Failure(
                f"nginx has not started new workers within {self._timeout:g} s; see journalctl -u kube-endpoint-nginx"
            )
        write(self._served, text)

    def _lines(self, chosen: Collection[str]) -> list[str]:
        lines = self._store.lines.items()
        return [line if address in chosen else line.replace(";", " backup;", 1) for address, line in lines]


def _workers(master: int) -> set[int]:
    """The workers of nginx that accept connections."""
    titles = {pid: read(f"/proc/{pid}/cmdline") for pid in children(master)}
    return {pid for pid, title in titles.items() if title and "shutting down" not in title}


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
