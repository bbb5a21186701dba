"""A target's directory of volumes, and restic on it."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

from kbootstrap.agent.batch import ERRORS
from kbootstrap.agent.storage.rclone import Rclone
from kbootstrap.agent.system import Failure
from kbootstrap.agent.volumes.config import Config
from kbootstrap.agent.volumes.errors import summarized


class Target(Rclone):
    """One target during one run."""

    def __init__(self, config: Config, name: str, work: Path) -> None:
        super().__init__(config.targets[name], work)
        self.job, self.work = config, work
        self.cluster_path = self.path.rsplit("/", 2 if config.fork else 1)[0]
        self.outage = ""
        """The error that keeps it from being tried again in this run."""

    def files(self, directory: str = "") -> list[str]:
        """List a directory. This precedes restic, which retries an unreachable target for minutes. Raises Failure."""
        if not self.outage:
            try:
                return self.lsf(f"{self.path}/{directory}") or []
            except ERRORS as error:
                self.outage = f"{self.name} cannot be read: {error}"
        raise Failure(self.outage)

    def restic(self, place: str, password: bytes, *arguments: object, cwd: str | None = None) -> Iterator[bytes]:
        """Yield the output of restic for the repository at an rclone path. Raises ProgramError."""
        env = {"RESTIC_CACHE_DIR": str(self.job.path("cache"))}
        env.update(dict.fromkeys(("RCLONE_APPEND_ONLY", "RCLONE_INPLACE"), str(self.is_append_only).lower()))
        # Otherwise a write to a full target is retried for 15 minutes, while a pre hook may block the application.
        env["RESTIC_FEATURES"] = "" if arguments[0] == "--no-lock" else "backend-error-redesign=false"
        place += "/"
        if self.is_append_only and arguments[0] == "backup":
            env.update(self._view_with_local_locks(place))
            place = "the_view:"
        command = ("restic", f"--repo=rclone:{place}", "--password-file=/dev/stdin", "--cleanup-cache", *arguments)
        with summarized():
            yield from self.watched(command, password, env, cwd)

    def _view_with_local_locks(self, place: str) -> dict[str, str]:
        """Return the settings of the remote `the_view`. restic must delete its locks, so they stay on this host."""
        view, quoted = self.work / "view", place.replace('"', '""')
        shutil.rmtree(view, ignore_errors=True)
        for name in ("top", "locks"):
            (view / name).mkdir(parents=True)
        (view / "top/config").write_bytes(b"".join(self.stream("cat", f"{place}config")))
        parts = " ".join(f'"{part}={quoted}{part}/"' for part in ("data", "index", "keys", "snapshots"))
        # combine holds only directories, so a union adds the file `config`. The inner one turns combine's error for
        # that name into "not found".
        return {
            "RCLONE_UNION_CREATE_POLICY": "ff",
            "RCLONE_CONFIG_THE_PARTS_TYPE": "combine",
            "RCLONE_CONFIG_THE_PARTS_UPSTREAMS": f"{parts} locks={view}/locks",
            "RCLONE_CONFIG_THE_INNER_TYPE": "union",
            "RCLONE_CONFIG_THE_INNER_UPSTREAMS": f"the_parts: {view}/none:ro",
            "RCLONE_CONFIG_THE_VIEW_TYPE": "union",
            "RCLONE_CONFIG_THE_VIEW_UPSTREAMS": f"the_inner: {view}/top:ro",
        }
