"""One backup, from the snapshot to pruning. It prints `begin STAGE` for its caller, and finally the ID."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from kbootstrap.agent.backup.archive import capture, seal
from kbootstrap.agent.backup.bases import base_reason, targets_without_base
from kbootstrap.agent.backup.config import LAST, report
from kbootstrap.agent.backup.hashes import compare_members
from kbootstrap.agent.backup.images import send_images
from kbootstrap.agent.backup.index import list_backups
from kbootstrap.agent.backup.locations import Local, Mismatch, Target
from kbootstrap.agent.backup.outcome import Outcome
from kbootstrap.agent.backup.prune import NOT_PRUNED, prune
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.batch import ERRORS, collected
from kbootstrap.agent.etcd import is_leader
from kbootstrap.agent.files import chunks, content, digest, parse_object
from kbootstrap.agent.system import Failure, log


class Run:
    """A run under the host's lock, with `work` as its private directory. Its methods raise Failure or OSError."""

    def __init__(self, source: Source, work: Path) -> None:
        self._source, self._config, self._work = source, source.config, work
        self._state, self._outcome = State(source.config), Outcome(source.config)

    def back_up(self, *, unattended: bool) -> None:
        """Create a backup, copy it to the targets, and prune."""
        source, config, state = self._source, self._config, self._state
        with self._outcome.recorded():
            with suppress(OSError):
                state.set("attempted", state.stamp(*source.tags()))
            status = config.member().status()
            source.require_data()
            self._make_space(status["dbSize"])
            log("begin snapshot")
            manifest, stamp = capture(source, self._work, awaits_keys=unattended)
            self._outcome.manifest = manifest
            # Retention keeps each base. One that only a target asks for is none, or a bad target would fill the disk.
            is_base = bool(base_reason(state, stamp))
            manifest.update(cluster_id=f"{status['header']['cluster_id']:x}", etcd=status["version"], base=is_base)
            log("begin compare")
            manifest["hashkv"] = compare_members(config, manifest["revision"])
            log("begin encrypt")
            manifest.update(seal(config, self._work, manifest))
            report("{id}: revision {revision}, {keys} keys, {file[bytes]} bytes".format_map(manifest))
            names = [*config.targets] if config.upload == "all" or is_leader(status) else []
            if unattended and (is_base or targets_without_base(config, stamp)):
                # The host that uploads the changes also uploads the snapshots that shorten their replay.
                names = [
                    name for name in names if not state.has(f"standby.{name}") or state.get(f"based.{name}") != stamp
                ]
            if stamp and not manifest["problem"]:
                self._tell_recorder(stamp, names)
            self._deliver(names)

    def resend(self) -> None:
        """Repeat the uploads that the last run has not completed."""
        config, outcome = self._config, self._outcome
        last = parse_object(content(config.path(LAST)))
        backup = list_backups(config.cluster, Local(config)).get(last.get("id", ""))
        if backup is None or backup.snapshot().state != "valid":
            self._state.clear(*(f"unsent.{name}" for name in config.targets))
            raise Failure("the last run has left no valid backup")
        outcome.manifest = backup.record()
        outcome.copies = {name: copy["error"] or "" for name, copy in last["targets"].items() if name in config.targets}
        with outcome.recorded():
            self._deliver(
                [name for name in config.targets if outcome.copies.get(name) or self._state.has(f"unsent.{name}")]
            )

    def _make_space(self, db_bytes: int) -> None:
        """Require space for the snapshot and its encrypted archive."""
        config, local = self._config, Local(self._config)
        backups = list_backups(config.cluster, local).values()
        local.delete([backup.archive for backup in backups if backup.host == config.id_host and not backup.is_complete])
        needed = 2 * db_bytes + config.spare
        try:
            if shutil.disk_usage(config.directory).free <= needed:
                prune(self._source, local)
        except ERRORS as error:
            report(error)
        if (free := shutil.disk_usage(config.directory).free) <= needed:
            lack = f"has {free >> 20} MiB free, and a backup needs {needed >> 20} MiB"
            raise Failure(f"{config.directory} {lack}: nothing was written")
        self._work.mkdir(exist_ok=True)

    def _tell_recorder(self, stamp: str, targets: Sequence[str]) -> None:
        config, state, manifest = self._config, self._state, self._outcome.manifest
        if manifest["base"]:
            state.set("based.local", stamp)
            allowance = max(config.replay_ratio * manifest["db_bytes"], config.replay_bytes)
            state.set("due", state.number("volume") + allowance)
        for name in targets:
            state.set(f"unsent.{name}", stamp, manifest["id"])

    def _deliver(self, names: Sequence[str]) -> None:
        config, manifest, copies = self._config, self._outcome.manifest, self._outcome.copies
        targets, problems = [Target(config, name, self._work) for name in names], []
        for target in targets:
            log(f"begin copy-{target.name}")
            copies[target.name] = self._copy(target)
            if copies[target.name]:
                problems.append(f"{target.name}: {copies[target.name]}")
                report(f"target {problems[-1]}")
            if config.images:
                log(f"begin images-{target.name}")
                with collected(problems):
                    send_images(config.images, target)
        if manifest["problem"]:
            cause = f"{manifest['problem']}; {self._source.remedy}, then back up again"
            problems.append(f"it may not be restorable by itself, so {NOT_PRUNED}: {cause}")
        else:
            log("begin prune")
            for location in (Local(config), *targets):  # also after a failed upload: the target may be full
                with collected([] if copies.get(location.name) else problems):
                    prune(self._source, location)
        if problems:
            raise Failure(f"{manifest['id']} is on {config.host}, but {'; '.join(dict.fromkeys(problems))}")
        log(manifest["id"])

    def _copy(self, target: Target) -> str:
        """Upload the backup, and return the error."""
        manifest, state = self._outcome.manifest, self._state
        archive, listing = (self._config.path(manifest["id"] + suffix) for suffix in (".tar.age", ".json"))
        try:
            target.send(archive, archive.name, manifest["file"]["sha256"])
            target.send(listing, listing.name, digest(chunks(listing)))
        except ERRORS as error:
            state.clear(f"based.{target.name}")
            if isinstance(error, Mismatch):  # the original is damaged, or a partial file cannot be replaced
                state.require_snapshot(target.name)
            return str(error)
        stamp, _, backup = state.get(f"unsent.{target.name}").rpartition(" ")
        if backup == manifest["id"]:
            state.set(f"based.{target.name}", stamp)
        state.clear(f"unsent.{target.name}")
        return ""
