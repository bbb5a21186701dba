"""One backup, from the snapshot to pruning. It prints `begin STAGE` or `failed WHY`, then the ID."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from kbootstrap.agent.backup.archive import capture, seal
from kbootstrap.agent.backup.bases import base_reason, is_first_of_day, targets_without_base
from kbootstrap.agent.backup.config import LAST, report
from kbootstrap.agent.backup.hashes import compare_members
from kbootstrap.agent.backup.images import send_images
from kbootstrap.agent.backup.index import list_backups
from kbootstrap.agent.backup.locations import MISMATCH, Local, Mismatch, Target, responsive_order
from kbootstrap.agent.backup.outcome import BackupOutcome
from kbootstrap.agent.backup.prune import NOT_PRUNED, announce_deletion, prune
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.batch import ERRORS, collected
from kbootstrap.agent.etcd import is_leader
from kbootstrap.agent.files import Json, chunks, content, digest, parse_object
from kbootstrap.agent.storage.names import Origin
from kbootstrap.agent.storage.recency import NO_QUORUM
from kbootstrap.agent.system import Failure, log

_MAX_STALE_COPIES = 3


class BackupRun:
    """A run under the host's lock, with `work` as its private directory. Its methods raise Failure or OSError."""

    def __init__(self, source: Source, work: Path) -> None:
        self._source, self._config, self._work = source, source.config, work
        self._state, self._outcome = State(source.config), BackupOutcome(source.config)

    def back_up(self, *, unattended: bool) -> None:
        """Create a backup, copy it to the targets, and prune. A stale one is kept and copied, but is a failure."""
        source, config, state = self._source, self._config, self._state
        with self._outcome.recorded():
            with suppress(OSError):
                state.set("attempted", state.stamp(*source.tags()))
            status = config.member().status()
            source.require_data()
            if not config.member().has_quorum():
                # It may be all that is left, so it goes to the targets even if only a leader should upload.
                if not self._reuse_stale_backup(status):
                    self._create(status, awaits_keys=unattended, is_stale=True)
                self._deliver([*config.targets])
                return
            stamp = self._create(status, awaits_keys=unattended, is_stale=False)
            manifest = self._outcome.manifest
            names = [*config.targets] if config.upload == "all" or is_leader(status) else []
            if unattended and (base_reason(state, stamp) or targets_without_base(config, stamp)):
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

    def _create(self, status: Json, *, awaits_keys: bool, is_stale: bool) -> str:
        """Add a backup to the host's, and return the stamp of the chain that it belongs to."""
        config, state = self._config, self._state
        self._make_space(status["dbSize"])
        log("begin snapshot")
        manifest, stamp = capture(self._source, self._work, awaits_keys=awaits_keys, is_stale=is_stale)
        self._outcome.manifest = manifest
        # Retention keeps each base. One that only a target asks for is none, or a bad target would fill the disk.
        is_base = bool(stamp and (base_reason(state, stamp) or is_first_of_day(state)))
        manifest.update(cluster_id=_cluster_id(status), etcd=status["version"], base=is_base)
        log("begin compare")
        # The other members may have compacted a stale revision long ago.
        manifest["hashkv"] = compare_members(config._replace(members={}) if is_stale else config, manifest["revision"])
        log("begin encrypt")
        manifest.update(seal(config, self._work, manifest))
        report("{id}: revision {revision}, {keys} keys, {file[bytes]} bytes".format_map(manifest))
        return stamp

    def _reuse_stale_backup(self, status: Json) -> bool:
        """Find an intact backup of what a member without quorum has. Its runs prune nothing, so more would pile up."""
        config, local = self._config, Local(self._config)
        wanted = (Origin(_cluster_id(status), *self._source.tags()), status["header"]["revision"], True)
        same = [
            backup
            for backup in list_backups(config.cluster, local).values()
            if ((one := backup.snapshot()).origin, one.revision, one.is_stale) == wanted and one.state != "damaged"
        ]
        if not same or local.digest(same[-1].archive) != same[-1].expected("sha256"):
            return False
        # An append-only target cannot replace a truncated copy, so that needs another name.
        if MISMATCH in str(parse_object(content(config.path(LAST))).get("error")) and len(same) < _MAX_STALE_COPIES:
            return False
        self._outcome.manifest = same[-1].record()
        return True

    def _make_space(self, db_bytes: int) -> None:
        """Require space for the snapshot and its encrypted archive."""
        config, local = self._config, Local(self._config)
        backups = list_backups(config.cluster, local).values()
        unfinished = [backup.archive for backup in backups if backup.host == config.id_host and not backup.is_complete]
        announce_deletion(local, "is left from an unfinished backup", unfinished)
        local.delete(unfinished)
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
        state.set("based.local", stamp)
        if manifest["base"]:
            allowance = max(config.replay_ratio * manifest["db_bytes"], config.replay_bytes)
            state.set("due", state.number("volume") + allowance)
        for name in targets:
            state.set(f"unsent.{name}", stamp, manifest["id"])

    def _deliver(self, names: Sequence[str]) -> None:
        config, manifest, copies = self._config, self._outcome.manifest, self._outcome.copies
        targets, problems = [Target(config, name, self._work) for name in names], []
        for target in responsive_order(targets):
            log(f"begin copy-{target.name}")
            copies[target.name] = self._copy(target)
            if copies[target.name]:
                problems.append(f"{target.name}: {copies[target.name]}")
                report(f"target {problems[-1]}")
                log(f"failed {copies[target.name]}")
            if config.images:
                log(f"begin images-{target.name}")
                with collected(problems):
                    send_images(config.images, target)
        if manifest["problem"] == NO_QUORUM:
            problems.append(f"{NO_QUORUM}, and {NOT_PRUNED}; `kbootstrap status` shows the state of etcd")
        elif manifest["problem"]:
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


def _cluster_id(status: Json) -> str:
    return f"{status['header']['cluster_id']:x}"
