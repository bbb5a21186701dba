"""The configuration of `volume-backup`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from kbootstrap.agent.batch import warn
from kbootstrap.agent.storage.rclone import TargetConfig

PREFIX = "volume-backup: "
METRICS = "volume-backup.prom"
LOCAL_PATH = "rancher.io/local-path"
"""The provisioner whose volumes are backed up."""
REPOSITORY_NAME = r"^[a-z0-9][a-z0-9.-]*\.[0-9a-f]{12}$"
"""The name of the PersistentVolume, and the beginning of the password's SHA-256."""
COPIES = ".backup-copies-"
"""Beside the volumes, a directory with this name and the host's holds their copies during a backup."""
FORMER_RELEASE = "an earlier release took it"
"""Why a backup without a record of its kind is a live copy."""
DAMAGED_EXIT_CODE = 65
"""A volume was restored except for its damaged files (EX_DATAERR)."""


class Config(NamedTuple):
    """The settings of one node."""

    host: str
    hosts: Sequence[str]
    """All nodes that back up volumes."""
    control_planes: Sequence[str]
    """Empty on a worker."""
    recipients: Sequence[str]
    keep: Mapping[str, int]
    """The counts of the retention policy, `orphan_days` and `window_hours`."""
    targets: Mapping[str, TargetConfig]
    restricted: Sequence[str]
    """The targets with a volume account."""
    state: str
    last: str
    metrics: str
    identity: str
    kubeconfig: str
    ca: str
    search_path: str
    crictl: str
    kubectl: Sequence[str]
    clocks: Sequence[str] = ()
    """The HTTPS servers of other hosts, with whose clocks this host's is compared."""
    fork: str = ""
    """The ID of the cluster's fork, whose directory the targets name; empty for an original."""
    api_seconds: float = 60
    hook_budget: int = 1800
    """The seconds that the hooks of one namespace may take in a run."""
    lock_seconds: int = 1800
    shares: int = 28
    """A repository is read back in this many parts, one a day."""
    freeze_seconds: float = 5
    idle_seconds: float = 60
    """A volume that has not changed for this long is read in place."""
    eviction_percent: int = 15
    """The free part of a disk below which the kubelet evicts pods."""
    cgroups: str = "/sys/fs/cgroup"

    def path(self, *names: str) -> Path:
        """Return a path in the job's state directory."""
        return Path(self.state, *names)


def describe_live_copy(reason: str = "") -> str:
    """Say that a backup is not of one instant."""
    return "a live copy, in which a database may be corrupt" + (f": {reason}" if reason else "")


def report(message: object) -> None:
    """Write a message to standard error."""
    warn(f"{PREFIX}{message}")
