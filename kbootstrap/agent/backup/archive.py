"""Creates a backup on the host: ID.tar.age, and then ID.json, without which it is incomplete."""

from __future__ import annotations

import re
import shutil
import time
from pathlib import Path

from kbootstrap.agent.backup.config import COPY_SECONDS, KIND, Config
from kbootstrap.agent.backup.signing import sign
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.backup.tar import tar_stream
from kbootstrap.agent.batch import explained
from kbootstrap.agent.files import Json, chunks, digest, json_line, parse_object, publish, timestamp
from kbootstrap.agent.programs import call
from kbootstrap.agent.storage.names import cluster_uid
from kbootstrap.agent.storage.recency import NO_QUORUM
from kbootstrap.agent.system import Failure

_MEMBERS = ("etcd.db", "keys.tar", "inventory.yml")


def capture(source: Source, work: Path, *, awaits_keys: bool, is_stale: bool) -> tuple[Json, str]:
    """Write a snapshot and the keys of the same moment to `work`. Return most of the manifest, and its stamp."""
    config, database = source.config, work / "etcd.db"
    for _ in range(3):
        if awaits_keys:
            _await_keys(source)
        owner, basis = source.tags()
        stamp = State(config).stamp(owner, basis)
        shutil.copyfile(config.inventory, work / "inventory.yml")
        shutil.copyfile(config.recipients, work / "recipients")
        status = _snapshot(config, database)
        backup, made = _new_id(source)
        with explained("the keys could not be collected"):
            source.collect_keys(work / "keys.tar")
        manifest = {
            "kind": KIND,
            "id": backup,
            "cluster": config.cluster,
            "cluster_uid": cluster_uid(config.identity),
            **({"forks": config.forks} if config.forks else {}),
            "host": config.host,
            "made": made,
            "confirmed": source.clock.is_confirmed() and not is_stale,
            "revision": status["revision"],
            "keys": status["totalKey"],
            "hash": status["hash"],
            "db_bytes": database.stat().st_size,
            "kubernetes": source.kubernetes(),
            "basis": basis,
            "problem": source.key_problem(database) or (NO_QUORUM if is_stale else ""),
            "recipients": re.findall(r"age1\w+", (work / "recipients").read_text()),
        }
        if source.tags()[1] == basis:
            return manifest, stamp
        database.unlink()
    raise Failure("the keys or recipients changed during each of three snapshots")


def seal(config: Config, work: Path, manifest: Json) -> Json:
    """Encrypt what `capture` has written, and move it to the host's backups. Return the content of ID.json."""
    archive = work / f"{manifest['id']}.tar.age"
    with explained("the backup could not be encrypted"):
        manifest = {**manifest, "files": {name: _measure(work / name) for name in _MEMBERS}}
        (work / "manifest.json").write_bytes(json_line(manifest))
        tar = tar_stream(work, ("manifest.json", *_MEMBERS))
        call(("age", "--encrypt", "--recipients-file", work / "recipients", "--output", archive), COPY_SECONDS, tar)
    (work / "etcd.db").unlink()
    listing = sign(config, {**manifest, "file": {"name": archive.name, **_measure(archive)}}, work)
    add_backup(config, archive, listing)
    return parse_object(listing)


def add_backup(config: Config, archive: Path, listing: bytes) -> None:
    """Move an archive to the host's backups, and write its ID.json."""
    record = archive.with_name(archive.name.replace(".tar.age", ".json"))
    with explained(f"the backup could not be put into {config.directory}"):
        record.write_bytes(listing)
        for file in (archive, record):
            publish(file, config.path(file.name))


def _await_keys(source: Source) -> None:
    """A rotation or `up` may be between writing the keys and restarting the apiserver. A hand edit never settles."""
    deadline = time.monotonic() + source.config.wait_seconds / 5
    while source.unsettled_keys() and time.monotonic() < deadline:
        time.sleep(2)


def _snapshot(config: Config, file: Path) -> Json:
    with explained("the snapshot could not be taken"):
        config.member().call("snapshot", "save", file, seconds=COPY_SECONDS)
    with explained("the snapshot is invalid"):
        status = parse_object(call((config.etcdutl, "snapshot", "status", file, "--write-out=json"), COPY_SECONDS))
        if not status.keys() >= {"revision", "totalKey", "hash"}:
            raise Failure("etcdutl does not report its revision, keys and hash")
    return status


def _new_id(source: Source) -> tuple[str, str]:
    config = source.config
    while True:
        made = timestamp(source.clock.now())
        backup = f"{config.cluster}-{re.sub('[-:]', '', made)}-{config.id_host}"
        if not config.path(f"{backup}.json").exists():
            return backup, made
        time.sleep(0.2)


def _measure(file: Path) -> Json:
    return {"sha256": digest(chunks(file)), "bytes": file.stat().st_size}
