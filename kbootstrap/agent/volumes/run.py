"""A run over all volumes of the host, and the record of its result."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from kbootstrap.agent.batch import ERRORS, collected
from kbootstrap.agent.files import Json, json_line, store, timestamp
from kbootstrap.agent.storage.metrics import write_metrics
from kbootstrap.agent.storage.rclone import slow_among
from kbootstrap.agent.system import Failure, read
from kbootstrap.agent.volumes.backup import back_up, last_good
from kbootstrap.agent.volumes.checks import check_share
from kbootstrap.agent.volumes.config import METRICS, Config, describe_live_copy, report
from kbootstrap.agent.volumes.hooks import Hooks
from kbootstrap.agent.volumes.instants import delete_copies
from kbootstrap.agent.volumes.prune import prune
from kbootstrap.agent.volumes.selection import Volume, group_by_pods, read_cluster, select_volumes
from kbootstrap.agent.volumes.target import Target

RUNNING = "running"
"""This file remains if a run is killed."""


class VolumeBackupRun:
    """A run under the host's lock."""

    def __init__(self, config: Config) -> None:
        self._config, self._hooks = config, Hooks(config)
        self._results: dict[str, Json] = {}

    def execute(self, targets: Sequence[Target], started: str) -> bool:
        """Back up, read a share back, and prune. Return whether all has succeeded."""
        try:
            self._config.path(RUNNING).touch()
            error = self._work(targets, started)
        except BaseException as failure:
            self.finish(str(failure) or repr(failure))
            raise
        self.finish(error)
        return not error and not any(result["error"] for result in self._results.values())

    def finish(self, error: str) -> None:
        """Run the remaining post hooks, record the result, and delete the remaining copies."""
        config, results = self._config, [result for _, result in sorted(self._results.items())]
        problems: list[str] = []
        with collected(problems):
            problems += self._hooks.run_post()
        with collected(problems):
            record_run(config, {"at": timestamp(), "error": error, "volumes": results})
            config.path(RUNNING).unlink(missing_ok=True)
        samples = {"last_run_timestamp_seconds": time.time(), "last_run_ok": not error}
        for result in results:
            samples['ok{{namespace="{namespace}",claim="{claim}"}}'.format_map(result)] = not result["error"]
        with collected(problems):
            write_metrics(Path(config.metrics, METRICS), "kbootstrap_volume_backup_", samples)
        with collected(problems):
            delete_copies(config)
        for problem in problems:
            report(problem)

    def _work(self, targets: Sequence[Target], started: str) -> str:
        left = self._hooks.run_post()
        with collected(left):
            delete_copies(self._config)
        for problem in left:
            report(f"left by a killed run: {problem}")
        objects, last_error = read_cluster(self._config), ""
        volumes = [*select_volumes(self._config, objects)]
        slow = slow_among(targets) if volumes else set()
        for is_slow in (False, True):  # a target that may be silent must not hold up the others
            if batch := [target for target in targets if (target.name in slow) == is_slow]:
                self._back_up(volumes, batch, started)
        for target in targets:
            for volume in (volume for volume in volumes if volume.name in self._results):
                try:
                    check_share(target, volume.name)
                except ERRORS as error:
                    self._report(volume, str(error))
            try:
                prune(target, objects)
            except ERRORS as error:
                if not target.outage:  # that has been reported with each volume
                    report(last_error := str(error))
        return last_error

    def _back_up(self, volumes: Sequence[Volume], targets: Sequence[Target], started: str) -> None:
        for group in group_by_pods(volumes):
            for volume, problems in zip(group, back_up(self._config, group, targets, self._hooks, started)):
                if problems and self._was_deleted(volume):
                    report(f"{volume.namespace}/{volume.claim}: it was deleted during the run")
                else:
                    self._report(volume, "; ".join(problems))

    def _was_deleted(self, volume: Volume) -> bool:
        """Whether both the directory and the claim are gone. The provisioner removes the former after the latter."""
        with suppress(Failure):
            return not os.path.isdir(volume.path) and all(
                other.name != volume.name for other in select_volumes(self._config, read_cluster(self._config))
            )
        return False

    def _report(self, volume: Volume, error: str) -> None:
        earlier = self._results.get(volume.name, {}).get("error")
        at, live = last_good(self._config, volume)
        self._results[volume.name] = {
            **{key: getattr(volume, key) for key in ("name", "namespace", "claim", "warning")},
            "error": "; ".join(filter(None, (earlier, error))),
            "last_good": at,
            "live": live,
        }
        line = f"{volume.namespace}/{volume.claim}: {error or 'backed up'}"
        warnings = [*filter(None, (volume.warning, "" if error or not live else describe_live_copy(live)))]
        report("; ".join((f"warning: {line}", *warnings)) if warnings else line)


def record_run(config: Config, run: Json) -> None:
    """Store the result of a run, with the time of each volume's oldest backup at any target."""
    lines = (line for name in config.targets for line in read(f"{config.path('indexes', name)}.since").splitlines())
    oldest = dict(line.partition(" ")[::2] for line in sorted(lines, reverse=True))
    volumes = [{**volume, "since": oldest.get(volume["name"], "")} for volume in run.get("volumes", ())]
    store(Path(config.last), json_line({**run, "volumes": volumes}))
