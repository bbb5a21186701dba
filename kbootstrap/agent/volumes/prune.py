"""Deletes the snapshots and repositories of volumes that have expired at a target."""

from __future__ import annotations

import os
import re
import shutil
import time
from collections.abc import Collection
from pathlib import Path

from kbootstrap.agent.batch import collected, explained
from kbootstrap.agent.files import content, parse_object, store, timestamp
from kbootstrap.agent.programs import ProgramError
from kbootstrap.agent.storage.names import cluster_uid
from kbootstrap.agent.system import Failure, log
from kbootstrap.agent.volumes.config import REPOSITORY_NAME, report
from kbootstrap.agent.volumes.repositories import Repository
from kbootstrap.agent.volumes.retention import Listing, Plan, plan_retention
from kbootstrap.agent.volumes.selection import Objects
from kbootstrap.agent.volumes.target import Target

_NO_OWNER = "the damaged identity"
"""A cluster ID that owns no orphaned repository."""


def prune(target: Target, objects: Objects, *, dry_run: bool = False) -> None:
    """Print `TARGET REPOSITORY [SNAPSHOT]` for all that expires. At an append-only target, it stays. Raises Failure."""
    existing = {volume["metadata"]["name"] for volume in objects["persistentvolumes"]}
    cache, deletes = target.job.path("indexes", target.name), not (dry_run or target.is_append_only)
    plan = _plan(target, cache, existing)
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
        _plan(target, cache, existing)
    if problems:
        raise Failure(problems[0])


def _plan(target: Target, cache: Path, existing: Collection[str]) -> Plan:
    """Read the target into its cache, and record each volume's oldest backup beside that."""
    config, has_files = target.job, bool(target.files())
    if not has_files:
        shutil.rmtree(cache, ignore_errors=True)
    cache.mkdir(parents=True, exist_ok=True)
    for file in cache.glob("*.json"):
        if re.fullmatch(REPOSITORY_NAME, file.stem):  # these change, possibly not in size or time
            file.unlink()
    if has_files:
        with explained(f"{target.name} cannot be read"):
            only = ("--max-depth=2", "--include=/*.json", "--include=/*/config")
            target.call("sync", "--size-only", *only, f"{target.path}/", cache)
    indexes = (parse_object(content(file)) for file in cache.glob("*.json") if file.is_file())
    listing = Listing(indexes, {file.parent.name for file in cache.glob("*/config")}, _etcd_files(target))
    uid = (cluster_uid(config.identity) or _NO_OWNER) if os.path.exists(config.identity) else ""
    plan = plan_retention(listing, existing, uid, config.keep, time.time())
    store(Path(f"{cache}.since"), "".join(f"{name} {timestamp(at)}\n" for name, at in plan.since.items()).encode())
    return plan


def _etcd_files(target: Target) -> list[str]:
    directory = target.path.rpartition("/")[0]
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
