"""The recorder's state, which the other commands read and update too. Each value is a file with one line.

| File | Value |
| --- | --- |
| `position` | a Position |
| `started`, `waiting` | since when the recorder runs, and waits for a snapshot |
| `recorded`, `saved.TARGET` | the time up to which the host, and a target, have the changes |
| `gap`, `error.LOCATION` | the last gap, with its time; why changes cannot be written |
| `volume`, `due` | the bytes recorded so far, and the figure at which a snapshot is due |
| `based.LOCATION`, `attempted` | the stamp of the last snapshot there, written at its time, and of the last attempt |
| `listed.TARGET` | when it was last listed, unless an upload has failed since |
| `unsent.TARGET` | the stamp and the ID of a snapshot whose upload has failed |
| `standby.TARGET` | exists while another host uploads the changes |
"""

from __future__ import annotations

import re
import time
from contextlib import suppress
from typing import NamedTuple

from kbootstrap.agent.backup.config import STATE, Config, report
from kbootstrap.agent.storage.names import LOCAL
from kbootstrap.agent.system import read, remove, write


class Position(NamedTuple):
    """The last recorded event. `anchor` is its digest, or `-` in a new chain. Times are in milliseconds."""

    etcd_id: str
    revision: int
    anchor: str
    time: int
    chain: int
    """When the chain began."""


class State:
    """Reads and writes the state. Nothing is written on a host that has no recorder."""

    def __init__(self, config: Config) -> None:
        self.directory = config.path(STATE)

    def has(self, name: str) -> bool:
        return (self.directory / name).exists()

    def get(self, name: str) -> str:
        return read(f"{self.directory}/{name}").rstrip("\n")

    def number(self, name: str) -> int:
        """Return the number with which a value begins; 0 without one."""
        word = self.get(name).partition(" ")[0]
        return int(word) if word.isdecimal() else 0

    def set(self, name: str, *words: object) -> None:
        with suppress(FileNotFoundError):
            write(f"{self.directory}/{name}", " ".join(map(str, words)) + "\n")

    def clear(self, *names: str) -> None:
        for name in names:
            remove(f"{self.directory}/{name}")

    def position(self) -> Position | None:
        """Return the position; None if it is missing or damaged."""
        match = re.fullmatch(r"(\S+) (\d+) (\S+) (\d{13}) (\d{13})", self.get("position"))
        return Position(match[1], int(match[2]), match[3], int(match[4]), int(match[5])) if match else None

    def stamp(self, owner: str, basis: str) -> str:
        """Return a text that changes whenever the changes need another snapshot: with the chain or its origin."""
        position = self.position()
        return f"{position.etcd_id} {position.chain} _{owner}_{basis}" if position else ""

    def require_snapshot(self, location: str) -> None:
        """Record that the chain at a location is broken, so that no earlier snapshot serves it."""
        self.clear(f"based.{location}", f"unsent.{location}")

    def record_gap(self, reason: str) -> None:
        self.set("gap", int(time.time()), reason)

    def record_error(self, location: str, message: object) -> None:
        """Record why changes cannot be written. Only the first of a series of errors is logged."""
        if not self.has(f"error.{location}"):
            report(message)
        with suppress(OSError):
            self.set(f"error.{location}", message)

    def saved_until(self, location: str) -> int:
        """Return the Unix time up to which a location has this host's changes; 0 if none has arrived there."""
        return self.number("recorded" if location == LOCAL else f"saved.{location}")
