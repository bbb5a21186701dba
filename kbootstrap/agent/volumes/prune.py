"""Deletes the snapshots and repositories of volumes that have expired at a target.

A host reads only its own volumes. One host also reads those that no longer exist.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from pathlib import Path

from kbootstrap.agent.batch import collected, explained
from kbootstrap.agent.files import content, parse_object, store, timestamp
from kbootstrap.agent.programs import ProgramError
from kbootstrap.agent.storage.clock import Clock
from kbootstrap.agent.storage.lines import line_directory
from kbootstrap.agent.storage.names import cluster_uid
from kbootstrap.agent.system import Failure, log
from kbootstrap.agent.volumes.config import REPOSITORY_NAME, report
from kbootstrap.agent.volumes.repositories import Repository
from kbootstrap.agent.volumes.retention import Listing, Plan, plan_retention
from kbootstrap.agent.volumes.selection import Objects, caretaker, select_volumes
from kbootstrap.agent.volumes.target import Target

_FILE = re.compile(r"(.+)\.[0-9a-f]{12}(?:/|(?:\.[^.]+)?\.json)")
"""A repository or one of its indexes; the group is the volume."""
_NO_OWNER = "the damaged identity"
"""A cluster ID that owns no orphaned repository."""


def prune(target: Target, objects: Objects, *, dry_run: bool = False) -> None:
    """Print `TARGET REPOSITORY [SNAPSHOT]` for all that expires. At an append-only target, it stays. Raises Failure."""
    now = Clock(target.job.clocks).earliest()
    cache, deletes = target.job.path("indexes", target.name), not (dry_run or target.is_append_only)
    plan = _plan(target, cache, objects, now)
    problems: list[str] = []
    for name in plan.delete:
        try:
            if deletes:
                _delete(target, name)
            log(f"{target.name} {name}")
        except ProgramError as error:  # another host may be doing the same; the next run tries again
            report(f"{name} at {target.name} was not deleted: {error}")
    repositories = [Repository(target, name) for name in plan.forget if (cache / f"{name}.json").exists()]
    own = [repository for repository in repositories if repository.is_own and not target.is_append_only]
    for repository in own:
        with collected(problems):
            if deletes:
                _forget(repository, cache, set(plan.forget[repository.name]))
            for snapshot in plan.forget[repository.name]:
                log(f"{target.name} {repository.name} {snapshot[:8]}")
    if deletes and (plan.delete or own):
        _plan(target, cache, objects, now)
    if problems:
        raise Failure(problems[0])


def _plan(target: Target, cache: Path, objects: Objects, now: float) -> Plan:
    """Read this host's share of the target into its cache, and record each volume's oldest backup beside that."""
    config, existing = target.job, {volume["metadata"]["name"] for volume in objects["persistentvolumes"]}
    files = _own_files(target, objects, existing)
    indexes = {name for name in files if name.endswith(".json")}
    cache.mkdir(parents=True, exist_ok=True)
    for file in cache.glob("*.json"):
        if file.name not in indexes or re.fullmatch(REPOSITORY_NAME, file.stem):  # a main index changes
            file.unlink()
    with explained(f"{target.name} cannot be read"):
        lacking = sorted(name for name in indexes if not (cache / name).exists())
        target.call("copy", "--no-traverse", f"{target.path}/", cache, files=lacking)
        configs = target.look_up(f"{target.path}/", [f"{name}config" for name in files if name.endswith("/")])
    listing = Listing(
        (parse_object(content(file)) for file in cache.glob("*.json")),
        {name.partition("/")[0] for name in configs},
        _etcd_files(target) if files else (),
    )
    uid = (cluster_uid(config.identity) or _NO_OWNER) if os.path.exists(config.identity) else ""
    plan = plan_retention(listing, existing, uid, config.keep, now)
    store(Path(f"{cache}.since"), "".join(f"{name} {timestamp(at)}\n" for name, at in plan.since.items()).encode())
    return plan


def _own_files(target: Target, objects: Objects, existing: Collection[str]) -> list[str]:
    """List the indexes and repositories of this host's present and former volumes, and for the caretaker of orphans."""
    config, is_caretaker = target.job, caretaker(target.job, objects) == target.job.host
    own = {volume.name for volume in select_volumes(config, objects)}
    own.update(directory.name for directory in config.path("volumes").glob("*"))
    matches = filter(None, map(_FILE.fullmatch, target.files() if own or is_caretaker else ()))
    return [match[0] for match in matches if match[1] in own or (is_caretaker and match[1] not in existing)]


def _etcd_files(target: Target) -> list[str]:
    directory = line_directory(target.cluster_path, target.job.fork)
    try:
        return target.lsf(directory) or []
    except ProgramError as error:
        if target.name not in target.job.restricted:
            raise Failure(f"etcd's backups at {target.name} cannot be listed: {error}") from error
    report(f"warning: the volume account cannot list {directory}, so only `keep` decides which backups stay")
    return []


def _delete(target: Target, name: str) -> None:
    try:
        target.call("purge", f"{target.path}/{name}/")
    except ProgramError:
        if target.lsf(f"{target.path}/{name}"):
            raise
    target.call("delete", "--max-depth=1", f"--include=/{name}.*", f"{target.path}/")


def _forget(repository: Repository, cache: Path, snapshots: Collection[str]) -> None:
    """Remove snapshots first from the index, which must never offer a deleted one."""
    index = parse_object(content(cache / f"{repository.name}.json"))
    try:
        index["snapshots"] = [entry for entry in index["snapshots"] if entry["id"] not in snapshots]
    except (LookupError, TypeError) as error:
        raise Failure(f"the index of {repository} cannot be parsed") from error
    repository.write_index(index, replaces=True)
    repository.unlock()
    with explained(f"{repository} cannot be pruned"):
        repository.restic("forget", "--prune", *snapshots)
