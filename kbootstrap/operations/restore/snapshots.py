"""Open one of the unencrypted snapshots that `upgrade` and `rotate` leave on the etcd hosts, as if it were a backup."""

import json
import re
from datetime import datetime, timedelta
from pathlib import Path

from kbootstrap.agent.backup.config import KIND
from kbootstrap.backups.archives.archive import DATABASE, Archive, read_members, select_keys
from kbootstrap.backups.archives.errors import BackupMissing
from kbootstrap.backups.archives.manifest import Manifest
from kbootstrap.backups.archives.opening import OpenBackup
from kbootstrap.backups.archives.sources import HostDirectory
from kbootstrap.backups.serving.etcd import READ_SECONDS
from kbootstrap.components.etcd.snapshot import DIRECTORY
from kbootstrap.components.node.markers import MARKERS
from kbootstrap.engine.journal import parse_entries
from kbootstrap.errors import Advice, InvalidInput
from kbootstrap.events import Note, reported_phase
from kbootstrap.facts.installed.runs import HOST_JOURNAL
from kbootstrap.operations.runner.run import Run
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.versions import UpgradePath
from kbootstrap.private import private_dir
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection

_NAME = re.compile(rf"(?:{DIRECTORY}/)?((?:before|after)-(?:[0-9.]+[0-9]|rotation)(?:-\d{{8}}T\d{{6}}Z)?)(?:\.db)?")
_SAME_RUN = timedelta(hours=1)
"""An upgrade takes its snapshots at once; this allows for clocks that differ."""


def snapshot_name(argument: str) -> str:
    """Return the snapshot that an argument names, such as `before-1.37.3`; empty if it may be the ID of a backup."""
    return match[1] if (match := _NAME.fullmatch(argument)) else ""


def open_snapshot(run: Run, name: str) -> OpenBackup:
    """Fetch a snapshot for the run, from the first host with an intact one. Raises InvalidInput or BackupMissing.

    Its manifest has no cluster ID, and a version of Kubernetes only if the host's journal has the upgrade.
    """
    sources = [HostDirectory(run.connections[host.name], DIRECTORY) for host in run.cluster.etcd_members]
    listed = [
        [file.removesuffix(".sha256") for file in source.names() if file.endswith(".sha256")] for source in sources
    ]
    matching = [sorted(snapshot for snapshot in names if f"{snapshot}-".startswith(f"{name}-")) for names in listed]
    if len(most := max(matching, key=len)) > 1:
        hint = f"pass one of them: {', '.join(most)}; a later one may be from the middle of the operation"
        raise InvalidInput(f"several snapshots are named {name}", hint=hint)
    for source, stem in ((source, names[0]) for source, names in zip(sources, matching, strict=True) if names):
        check = f"cd {DIRECTORY} && sha256sum --check --status {quote(stem)}.sha256"
        if source.connection.run(check, timeout=READ_SECONDS).ok:
            with reported_phase(run.emit, "fetch"):
                return OpenBackup(_fetch(run, source, stem, run.resources.enter_context(private_dir())), source.name)
        run.emit(Note(f"{stem} is corrupt: its SHA-256 does not match", source.connection.name, "warning"))
    raise BackupMissing(
        f"no etcd host has an intact snapshot {name}",
        output="\n".join(
            f"{source.name}: {', '.join(names) or 'none'}" for source, names in zip(sources, listed, strict=True)
        ),
        hint=Advice("pass another one, or one of the backups that {} shows", "backup list"),
    )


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
            "forks": run.cluster.forks or (),
            "host": source.connection.name,
            "made": made,
            "revision": status["revision"],
            "keys": status["totalKey"],
            "hash": status["hash"],
            "db_bytes": status["totalSize"],
            "etcd": release_of(run.cluster).etcd,
            "kubernetes": _version_before(source.connection, name, made),
            "files": {},
        }
    )
    markers = tuple(marker for marker in MARKERS if source.connection.run(f"[ -e {marker.path} ]").ok)
    return Archive(manifest, directory, select_keys(read_members(directory / "keys")), markers)


def _version_before(host: Connection, name: str, made: datetime) -> str:
    """Return the version that the upgrade which took a snapshot started from; empty if no upgrade took it."""
    origins = {
        abs(datetime.fromisoformat(entry.at) - made): str(path.origin)
        for entry in parse_entries(host.run(f"grep -F 'upgrade ' {HOST_JOURNAL}").text)
        if (path := UpgradePath.parse(entry.command))
        and path.origin != path.target
        and name.startswith(f"before-{path.target}-")
    }
    return origins[min(origins)] if origins and min(origins) < _SAME_RUN else ""
