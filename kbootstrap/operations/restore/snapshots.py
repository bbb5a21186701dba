"""Open one of the unencrypted snapshots on the etcd hosts, as if it were a backup."""

import json
import re
from collections.abc import Sequence
from datetime import datetime, timedelta
from operator import attrgetter
from pathlib import Path

from kbootstrap.agent.backup.config import KIND
from kbootstrap.backups.archives.archive import DATABASE, Archive, read_members, select_keys
from kbootstrap.backups.archives.errors import BackupMissing
from kbootstrap.backups.archives.manifest import Manifest
from kbootstrap.backups.archives.opening import OpenBackup
from kbootstrap.backups.archives.sources import LATEST, HostDirectory
from kbootstrap.backups.serving.etcd import READ_SECONDS
from kbootstrap.backups.snapshots import HostSnapshot, list_snapshots
from kbootstrap.components.etcd.snapshot import DIRECTORY, SCHEDULED
from kbootstrap.components.node.markers import MARKERS
from kbootstrap.engine.journal import parse_entries
from kbootstrap.errors import Advice, InvalidInput
from kbootstrap.events import Note, reported_phase
from kbootstrap.facts.installed.runs import HOST_JOURNAL
from kbootstrap.grouping import grouped
from kbootstrap.operations.runner.run import Run
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.versions import UpgradePath
from kbootstrap.private import private_dir
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

_KINDS = rf"(?:before|after)-(?:[0-9.]+[0-9]|rotation)|{SCHEDULED}"
_NAME = re.compile(rf"(?:{DIRECTORY}/)?((?:{_KINDS})(?:-\d{{8}}T\d{{6}}Z)?)(?:\.db)?")
_SAME_RUN = timedelta(hours=1)
"""An upgrade takes its snapshots at once; this allows for clocks that differ."""


def snapshot_name(argument: str) -> str:
    """Return the snapshot that an argument names, such as `before-1.37.3`; empty if it may be the ID of a backup."""
    return match[1] if (match := _NAME.fullmatch(argument)) else ""


def open_snapshot(run: Run, name: str) -> OpenBackup:
    """Fetch a snapshot for the run, from the first host with an intact one. Raises InvalidInput or BackupMissing.

    `latest` is the cluster's newest. Its manifest has a version of Kubernetes if it was scheduled, or if the host's
    journal has the upgrade.
    """
    listed = list_snapshots(run.connections_to(run.cluster.etcd_members))
    for snapshot in _candidates(listed, name):
        source = HostDirectory(run.connections[snapshot.host], DIRECTORY)
        check = sh(t"cd {DIRECTORY} && sha256sum --check --status {snapshot.id}.sha256")
        if source.connection.run(check, timeout=READ_SECONDS).ok:
            with reported_phase(run.emit, "fetch"):
                archive = _fetch(run, source, snapshot.id, run.resources.enter_context(private_dir()))
            return OpenBackup(archive, source.name)
        run.emit(Note(f"{snapshot.id} is corrupt: its SHA-256 does not match", snapshot.host, "warning"))
    raise BackupMissing(
        f"no etcd host has an intact snapshot {'of this cluster' if name == LATEST else name}",
        output="\n".join(
            f"{host.name}:{DIRECTORY}: {', '.join(one.id for one in listed if one.host == host.name) or 'none'}"
            for host in run.cluster.etcd_members
        ),
        hint=Advice("pass another one, or with --identity one of the backups that {} shows", "backup list"),
    )


def _candidates(listed: Sequence[HostSnapshot], name: str) -> list[HostSnapshot]:
    """Return the snapshots that a name selects, the best first. Raises InvalidInput if a host has several of them."""
    if name == LATEST:
        return [snapshot for snapshot in listed if not snapshot.of_other_cluster]
    matching = [snapshot for snapshot in reversed(listed) if f"{snapshot.id}-".startswith(f"{name}-")]
    if len(most := max(grouped(matching, attrgetter("host")).values(), key=len, default=())) > 1:
        names = ", ".join(snapshot.id for snapshot in most)
        hint = f"pass one of them: {names}; a later one may be from the middle of an operation"
        raise InvalidInput(f"several snapshots are named {name}", hint=hint)
    return matching


def _fetch(run: Run, source: HostDirectory, name: str, directory: Path) -> Archive:
    for suffix, file in (("db", DATABASE), ("json", "status"), ("keys.tgz", "keys")):
        source.fetch(f"{name}.{suffix}", directory / file)
    status, made = json.loads((directory / "status").read_bytes()), datetime.fromisoformat(name.rpartition("-")[2])
    manifest = Manifest.model_validate(
        {
            "kind": KIND,
            "id": name,
            "cluster": run.cluster.name,
            "cluster_id": "",
            "cluster_uid": status.get("cluster_uid", ""),
            "forks": run.cluster.forks or (),
            "host": source.connection.name,
            "made": made,
            "revision": status["revision"],
            "keys": status["totalKey"],
            "hash": status["hash"],
            "db_bytes": status["totalSize"],
            "etcd": release_of(run.cluster).etcd,
            "kubernetes": status.get("kubernetes") or _version_before(source.connection, name, made),
            "files": {},
        }
    )
    markers = tuple(marker for marker in MARKERS if source.connection.run(sh(t"[ -e {marker.path} ]")).ok)
    return Archive(manifest, directory, select_keys(read_members(directory / "keys")), markers)


def _version_before(host: Connection, name: str, made: datetime) -> str:
    """Return the version that the upgrade which took a snapshot started from; empty if no upgrade took it."""
    origins = {
        abs(datetime.fromisoformat(entry.at) - made): str(path.origin)
        for entry in parse_entries(host.run(sh(t"grep -F 'upgrade ' {HOST_JOURNAL}")).text)
        if (path := UpgradePath.parse(entry.command))
        and path.origin != path.target
        and name.startswith(f"before-{path.target}-")
    }
    return origins[min(origins)] if origins and min(origins) < _SAME_RUN else ""
