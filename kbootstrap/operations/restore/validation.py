"""Decide whether a backup can be restored on these hosts, and what would be lost."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.backups.archives.manifest import Manifest
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd.alarms import NOSPACE_THRESHOLD
from kbootstrap.components.etcd.members import BUMP_REVISION
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.restore.steps import STAGE
from kbootstrap.shell import sh

SPARE_BYTES = 256 * 2**20
"""Space needed in addition to the database: etcd preallocates its WAL in 64 MiB files, two at a time."""

STATUS = OWN.etcd_status
HAS_WAL = Succeeds(sh(t"[ -d {etcd.DATA}/member/wal ]"))
"""A member that has lost its data, and cannot join, creates an empty database at each start, but no WAL."""
SPACES = {path: DiskSpace(PurePosixPath(path)) for path in (etcd.DATA, STAGE)}

ETCD_FACTS: tuple[Fact[Any], ...] = (STATUS, HAS_WAL, *SPACES.values())
"""The facts to read from etcd and control-plane hosts."""


def require_free_space(
    db_bytes: int, facts: Mapping[str, Facts], cluster: Cluster, data_space: Callable[[Cluster, Host, Facts], DiskSpace]
) -> None:
    """Raise PreflightFailed unless every etcd host has free space for the database, and etcd's quota too."""
    quota = etcd.quota_bytes(cluster)
    if quota and db_bytes > quota * NOSPACE_THRESHOLD:
        raise PreflightFailed(
            f"the compacted database has {db_bytes >> 20} MiB, and etcd rejects writes at its quota of"
            f" {quota >> 20} MiB",
            hint=f"set `etcd: {{quota_bytes: {2 * db_bytes}}}` in the inventory, and run the command again",
            code="etcd-quota",
        )
    problems = []
    for host in cluster.etcd_members:
        needed: dict[str, int] = {}
        free: dict[str, int] = {}
        for fact in (data_space(cluster, host, facts[host.name]), SPACES[STAGE]):
            space = facts[host.name][fact]
            needed[space.mount] = needed.get(space.mount, SPARE_BYTES) + db_bytes
            free[space.mount] = space.free_bytes
        problems += [
            Problem(f"{host.name}: {mount or 'a disk'} has {free[mount] // 2**20} MiB free, {size // 2**20} are needed")
            for mount, size in needed.items()
            if free[mount] < size
        ]
    if problems:
        raise PreflightFailed(
            "not enough free space for the restored data",
            problems,
            hint="free up space on these hosts; the old data is kept, so the restore needs room for both",
        )


def recovery_advice(
    manifest: Manifest, facts: Mapping[str, Facts], cluster: Cluster, serves: Callable[[int, int], bool]
) -> str:
    """Return advice to use `recover` if etcd has no quorum and a member may be newer than the backup; else ""."""
    states = {host.name: facts[host.name][STATUS] for host in cluster.etcd_members}
    leaderless = {name: state for name, state in states.items() if not (state and state.leader)}
    if serves(len(states) - len(leaderless), len(states)):
        return ""
    for name, state in leaderless.items():
        if state is None and facts[name][HAS_WAL]:
            newer = "data that may be newer than the backup"
        elif state and (state.revision > manifest.revision or state.cluster != int(manifest.cluster_id or "0", 16)):
            newer = "newer data than the backup"
        else:
            continue
        return f"etcd has no quorum, and {name} has {newer}: `kbootstrap recover` uses that instead"
    return ""


@dataclass(frozen=True, slots=True)
class Loss:
    """What a restore discards. `revisions` is None if it cannot be determined."""

    age_seconds: float
    running: bool
    """Whether etcd currently responds."""
    revisions: int | None = None
    why_unknown: str = ""


def estimate_loss(manifest: Manifest, facts: Mapping[str, Facts], cluster: Cluster, now: datetime) -> Loss:
    """Return what restoring the backup would discard: its age and, if known, the etcd revisions written since."""
    age = manifest.age(now)
    states = [state for host in cluster.etcd_members if (state := facts[host.name][STATUS]) is not None]
    if not states:
        return Loss(age, running=False, why_unknown="no etcd member responds")
    if not manifest.cluster_id:
        return Loss(age, running=True, why_unknown="the snapshot does not name its etcd cluster")
    newest = max(states, key=lambda state: state.revision)
    if f"{newest.cluster:x}" != manifest.cluster_id.removeprefix("0x").lstrip("0"):
        return Loss(
            age,
            running=True,
            why_unknown="etcd was recreated or restored since the backup: everything written to it is replaced",
        )
    if newest.revision < manifest.revision:
        return Loss(age, running=True, why_unknown="the members that respond have less data than the backup")
    if len(states) < len(cluster.etcd_members) and not any(state.leader for state in states):
        ahead = f"the members that respond have {newest.revision - manifest.revision} more revisions"
        return Loss(age, running=True, why_unknown=f"{ahead}, but no quorum: the others may have had more")
    return Loss(age, running=True, revisions=newest.revision - manifest.revision)


def revision_bump(revision: int, facts: Mapping[str, Facts], cluster: Cluster) -> int:
    """Return what to add to a database's revision so that it exceeds the cluster's, even after earlier restores."""
    revisions = [state.revision for host in cluster.etcd_members if (state := facts[host.name][STATUS]) is not None]
    return BUMP_REVISION + max(0, max(revisions, default=0) - revision)
