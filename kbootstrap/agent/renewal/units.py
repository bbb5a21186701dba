"""Makes daemons use their new certificates. Most need no restart for that."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

from kbootstrap.agent.batch import explained
from kbootstrap.agent.files import content, parse_object, store
from kbootstrap.agent.programs import call
from kbootstrap.agent.renewal.config import RUN_SECONDS, Config
from kbootstrap.agent.renewal.record import Record
from kbootstrap.agent.system import Failure, log

_TURN = "kbootstrap.io/renewal-turn"
_SECONDS = 600
_STOPPED = ("inactive", "failed")


class Broken(Failure):
    """A daemon does not run after its restart. This is reported at once."""


class Units:
    """The units of a record. Methods raise Failure or OSError.

    A file in `pending` outlasts a killed run; it is empty if the unit already had other changes to load. A file in
    `urgent` says that the unit's former certificate is invalid before it would notice the new one.
    """

    def __init__(self, config: Config, record: Record) -> None:
        self._config, self._record = config, record
        self._pending, self._urgent = config.path("pending"), config.path("urgent")

    def pending(self) -> list[str]:
        """Return the units that have yet to load a certificate."""
        return [unit for unit in self._record.digests if (self._pending / unit).exists()]

    def mark(self, unit: str, *, is_urgent: bool) -> None:
        """Record that a certificate of the unit is about to change."""
        for directory in (self._pending, self._urgent):
            directory.mkdir(exist_ok=True)
        if is_urgent:
            store(self._urgent / unit, b"")
        if unit not in self.pending():
            is_current = self._digest(unit).strip() == content(Path(self._config.stamps, unit)).strip()
            store(self._pending / unit, b"current\n" if is_current else b"")

    def load(self) -> None:
        """Reload all that can; then restart the others one at a time, until the first failure."""
        held = []
        for unit in self.pending():
            reload, is_stopped = self._record.reloads[unit], _show(unit, "ActiveState") in _STOPPED
            if reload and not is_stopped:
                with explained(f"{unit} did not load its new certificates"):
                    call(("sh", "-c", reload), _SECONDS)
            is_current = bool(content(self._pending / unit))
            if is_stopped or (reload and not (is_current and (self._urgent / unit).exists())):
                self._finish(unit)
            elif not is_current:
                held.append(unit)
        restarts = [unit for unit in self.pending() if unit not in held]
        with self._turn() if restarts and self._record.signs else nullcontext():
            for unit in restarts:
                self._restart(unit)
        if held:
            raise Failure(f"{', '.join(held)} was not restarted: its files have other changes that it has never loaded")

    def _restart(self, unit: str) -> None:
        try:
            call(("systemctl", "try-restart", unit), _SECONDS)
            started = _show(unit, "InvocationID")
            time.sleep(self._config.settle_seconds)
            if (_show(unit, "ActiveState"), _show(unit, "InvocationID")) != ("active", started):
                raise Failure("it does not keep running after its restart")
        except Failure as error:
            raise Broken(f"{unit} did not load its new certificates: {error}") from error
        self._finish(unit)
        log(f"restarted {unit}")

    def _finish(self, unit: str) -> None:
        if content(self._pending / unit):
            store(Path(self._config.stamps, unit), self._digest(unit))
        for directory in (self._urgent, self._pending):
            (directory / unit).unlink(missing_ok=True)

    def _digest(self, unit: str) -> bytes:
        return call(("sh", "-c", self._record.digests[unit]), _SECONDS).encode()

    @contextmanager
    def _turn(self) -> Iterator[None]:
        """Let one control-plane host at a time restart daemons. After a failure, the turn ends with its deadline."""
        config, now, namespace = self._config, int(time.time()), ("namespace", "kube-system")
        metadata = parse_object(config.kube("get", *namespace, "--output=json"))["metadata"]
        holder, _, deadline = metadata.get("annotations", {}).get(_TURN, "").partition(" ")
        # A more distant deadline is from a wrong clock.
        if holder != config.host and deadline.isdecimal() and now < int(deadline[:12]) < now + 2 * RUN_SECONDS:
            raise Failure(f"{holder} is restarting its daemons, or has failed to")
        version = f"--resource-version={metadata['resourceVersion']}"
        config.kube("annotate", *namespace, "--overwrite", version, f"{_TURN}={config.host} {now + RUN_SECONDS}")
        yield
        config.kube("annotate", *namespace, f"{_TURN}-")


def _show(unit: str, name: str) -> str:
    return call(("systemctl", "show", f"--property={name}", "--value", unit), _SECONDS).strip()
