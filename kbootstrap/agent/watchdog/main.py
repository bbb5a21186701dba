"""The watchdog's rounds."""

from __future__ import annotations

from itertools import count

from kbootstrap.agent.loop import Loop
from kbootstrap.agent.system import Failure, children, log, read
from kbootstrap.agent.watchdog.config import Config
from kbootstrap.agent.watchdog.daemon import Daemon
from kbootstrap.agent.watchdog.processes import main_processes
from kbootstrap.agent.watchdog.rules import LOOKUP_INTERVAL


class Watchdog:
    """Watches the daemons that run."""

    def __init__(self, config: Config, loop: Loop) -> None:
        self._config, self._loop = config, loop
        self._daemons: dict[str, Daemon] = {}
        self._known: set[int] | None = None
        """The candidates for which systemd was last asked."""

    def look_up(self) -> None:
        """Find daemons that have started. Asking systemd costs a process, so it needs a new candidate.

        That is a child of systemd whose name is part of a missing unit's name.
        """
        missing = [unit for unit in self._config.units if unit not in self._daemons]
        if not missing:
            return
        candidates = {pid for pid in children(1) if read(f"/proc/{pid}/comm").strip() in " ".join(missing)}
        if self._known is not None and self._known >= candidates:
            return
        try:
            for unit, process in main_processes(missing, self._config.scale).items():
                if process.pid:
                    self._daemons[unit] = Daemon(unit, process.pid, self._config, self._loop)
            self._known = candidates
        except Failure as error:
            log(f"cannot find the daemons: {error}")

    def round(self) -> None:
        """Observe each daemon once."""
        for unit, daemon in list(self._daemons.items()):
            try:
                if not daemon.round():
                    del self._daemons[unit]
                    self._known = set()
            except (Failure, OSError) as error:
                log(f"{unit} is left alone: {error}")


def main(config: Config, _arguments: list[str]) -> None:
    """Watch forever."""
    loop = Loop(is_daemon=True)
    watchdog = Watchdog(config, loop)
    for number in count():
        if number % LOOKUP_INTERVAL == 0:
            watchdog.look_up()
        watchdog.round()
        loop.sleep(config.scale)
