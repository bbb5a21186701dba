"""Records the result of a backup: in the metrics, the journal and last.json, independently of each other."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from kbootstrap.agent.backup.config import LAST, METRIC_PREFIX, RUN_METRICS, Config, journal, report
from kbootstrap.agent.backup.index import list_backups, snapshots_of
from kbootstrap.agent.backup.locations import Local
from kbootstrap.agent.batch import collected, explained
from kbootstrap.agent.files import Json, content, json_line, parse_object, store, timestamp
from kbootstrap.agent.storage.metrics import write_metrics
from kbootstrap.agent.storage.moments import History

_RUNNING = ".running"
"""Has the start of the current run, and remains if that is killed."""
_RESERVE = ".reserve"
"""Holds the space to record the result on a full disk."""


class BackupOutcome:
    """What a run has achieved so far."""

    def __init__(self, config: Config, began: int = 0) -> None:
        self._config, self._began = config, began or int(time.time())
        self.manifest: Json = {}
        self.copies: dict[str, str] = {}
        """The error of the upload to each target; empty if it succeeded."""

    @contextmanager
    def recorded(self) -> Iterator[None]:
        """Record how the block ends."""
        with suppress(OSError):  # the run may free space
            self._config.path(_RESERVE).write_bytes(bytes(65536))
            self._config.path(_RUNNING).write_text(str(self._began))
        try:
            yield
        except BaseException as error:
            self.record(str(error) or repr(error))
            raise
        self.record("")

    def record(self, error: str) -> None:
        """Record the end of the run; `error` is empty if it succeeded."""
        config, seconds, backup = self._config, int(time.time()) - self._began, self.manifest.get("id", "")
        problems: list[str] = []
        with suppress(OSError):
            config.path(_RESERVE).unlink()
        with collected(problems):
            self._write_metrics(error, seconds)
        journal(error or f"created {backup}", "err" if error else "info")
        targets = {name: verdict(failure) for name, failure in self.copies.items()}
        result = {"at": timestamp(), "id": backup, **verdict(error), "seconds": seconds, "targets": targets}
        with collected(problems), explained(f"the result could not be recorded in {config.path(LAST)}"):
            store(config.path(LAST), json_line(result))
            config.path(_RUNNING).unlink(missing_ok=True)
        for problem in problems:
            report(problem)

    def _write_metrics(self, error: str, seconds: int) -> None:
        config, valid = self._config, []
        with suppress(OSError):
            snapshots = snapshots_of(list_backups(config.cluster, Local(config)))
            valid = History(snapshots, (), config.owner()).valid
        samples = {
            "last_run_timestamp_seconds": time.time(),
            "last_run_ok": not error,
            "last_run_duration_seconds": seconds,
            "last_good_timestamp_seconds": max((snapshot.made for snapshot in valid), default=0),
            "revision": self.manifest.get("revision"),
            "keys": self.manifest.get("keys"),
            "etcd_bytes": self.manifest.get("db_bytes"),
            **{f'copy_ok{{target="{name}"}}': not failure for name, failure in self.copies.items()},
        }
        write_metrics(Path(config.metrics, RUN_METRICS), METRIC_PREFIX, samples)


def verdict(error: str) -> Json:
    """Return the fields with which records state success or an error."""
    return {"ok": not error, "error": error or None}


def record_killed_run(config: Config) -> None:
    """Record the failure of a run that could not do that itself, and log the last error."""
    if config.path(_RUNNING).exists():
        began, cause = content(config.path(_RUNNING)), os.environ.get("MONITOR_SERVICE_RESULT", "cause unknown")
        BackupOutcome(config, int(began) if began.isdigit() else 0).record(f"it was killed ({cause})")
    report(f"FAILED: {parse_object(content(config.path(LAST))).get('error') or 'unknown reason'}")
