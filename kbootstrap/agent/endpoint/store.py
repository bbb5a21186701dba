"""The state that the watcher and the commands share, in files that a reboot clears.

`ADDRESS.health` has `SINCE ready|unready REASON`. The maintenance marker `ADDRESS.out` has `UNTIL SINCE`, where UNTIL
is the uptime in hundredths of a second. The shell scripts of kbootstrap 0.6 wrote the same.
"""

from __future__ import annotations

import os
import time
from typing import NamedTuple

from kbootstrap.agent.endpoint.config import Config
from kbootstrap.agent.endpoint.health import Health, choose
from kbootstrap.agent.system import Failure, read, remove, write


class Marker(NamedTuple):
    """The maintenance of an apiserver. It has expired unless `seconds_left` is positive."""

    seconds_left: float
    since: str


class Store:
    """The apiservers of a host, with their health and maintenance markers. Writers hold the lock of `Proxy`."""

    def __init__(self, config: Config) -> None:
        self._directory = config.directory
        self.lines: dict[str, str] = {}
        """Each apiserver's line in nginx's upstream list, by address."""
        self.ports: dict[str, str] = {}
        for line in server_lines(config.servers):
            address, _, port = line.split()[1].rstrip(";").partition(":")
            self.lines[address], self.ports[address] = line, port
        if not self.lines or not all(port.isdecimal() for port in self.ports.values()):
            raise Failure(f"{config.servers} names no apiserver; `kbootstrap up` restores it")

    def url(self, address: str, query: str = "") -> str:
        """Return the URL of an apiserver's readiness check."""
        return f"https://{address}:{self.ports[address]}/readyz{query}"

    def health(self) -> dict[str, Health]:
        """Read the health of all apiservers."""
        return {address: self.health_since(address)[0] for address in self.lines}

    def health_since(self, address: str) -> tuple[Health, str]:
        """Read the health of an apiserver, and when it last changed."""
        fields = read(f"{self._directory}/{address}.health").strip().split(" ", 2)
        return (Health(fields[1] == "ready", fields[2]), fields[0]) if len(fields) == 3 else (Health(), "-")

    def set_health(self, address: str, health: Health) -> None:
        """Record a change of health."""
        state = "ready" if health.is_ready else "unready"
        write(f"{self._directory}/{address}.health", f"{_timestamp()} {state} {health.reason}\n")

    def markers(self) -> dict[str, Marker]:
        """Read the maintenance markers, including expired ones."""
        markers = {}
        for address in self.lines:
            if os.access(path := f"{self._directory}/{address}.out", os.F_OK):
                until, _, since = read(path).strip().partition(" ")
                markers[address] = Marker(int(until) / 100 - _uptime() if until.isdecimal() else 0, since)
        return markers

    def in_maintenance(self) -> dict[str, Marker]:
        """Read the maintenance markers that have not expired."""
        return {address: marker for address, marker in self.markers().items() if marker.seconds_left > 0}

    def mark(self, address: str, seconds: float, since: str = "") -> None:
        """Put an apiserver into maintenance for at most `seconds`."""
        write(f"{self._directory}/{address}.out", f"{100 * (_uptime() + seconds):.0f} {since or _timestamp()}\n")

    def unmark(self, address: str) -> None:
        """End the maintenance of an apiserver."""
        remove(f"{self._directory}/{address}.out")

    def chosen(self) -> list[str]:
        """Return the apiservers that should get connections now."""
        return choose(self.health(), self.in_maintenance())


def server_lines(path: str) -> list[str]:
    """Read an upstream list of nginx, without its comments."""
    return [line for line in map(str.strip, read(path).splitlines()) if line.startswith("server ")]


def _uptime() -> float:
    return float(read("/proc/uptime").split()[0])


def _timestamp() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
