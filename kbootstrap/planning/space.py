"""Check that the artifacts of a plan fit on the hosts."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import PurePosixPath

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind
from kbootstrap.components.node.images import DIRECTORY, ImportedImages
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.grouping import grouped
from kbootstrap.planning.installed import InstalledArtifacts

_MB = 10**6


def require_space(plan: Plan, artifacts: Iterable[Artifact], hosts: InstalledArtifacts) -> None:
    """Raise PreflightFailed with each file system that is too full. Only hosts that get artifacts are read."""
    by_digest = {artifact.sha256: artifact for artifact in artifacts if artifact.size}
    needs = {name: _needed_bytes(plan, name, by_digest, facts) for name, facts in hosts.facts.items()}
    hosts.read({name: map(DiskSpace, paths) for name, paths in needs.items() if paths})
    problems = []
    for name, sizes in needs.items():
        disks = {path: hosts.facts[name][DiskSpace(path)] for path in sizes}
        for mount, paths in grouped(disks, {path: disk.mount for path, disk in disks.items()}.__getitem__).items():
            free, needed = disks[paths[0]].free_bytes, sum(sizes[path] for path in paths)
            if mount and free < needed:
                message = f"{mount} has {free // _MB} MB free, and needs {math.ceil(needed / _MB)} MB"
                problems.append(Problem(message, where=name))
    if problems:
        raise PreflightFailed(
            "the binaries, images and packages do not fit on the hosts",
            problems,
            hint="free space there: `crictl rmi --prune`, `journalctl --vacuum-size=100M`, or delete the versions in"
            " /opt/kbootstrap/*/ that `current` does not link to",
            code="artifacts-no-space",
        )


def _needed_bytes(plan: Plan, host: str, artifacts: Mapping[str, Artifact], facts: Facts) -> Counter[PurePosixPath]:
    """Return the least space that a host needs, by path: for all binaries, and for the largest temporary download."""
    has_unknown_images = facts.get(ImportedImages(), {}) is None  # then it most likely has them
    needed: Counter[PurePosixPath] = Counter()
    for change in (change for task in plan.tasks_on(host) for change in task.changes):
        fetched = (artifacts[digest] for digest in change.artifact_digests if digest in artifacts)
        if size := sum(
            artifact.size
            for artifact in fetched
            if not (has_unknown_images and artifact.ref.kind is ArtifactKind.IMAGE)
        ):
            path = min(change.paths, default=PurePosixPath(DIRECTORY))
            needed[path] = max(needed[path], size)
    return needed
