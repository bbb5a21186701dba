"""The configuration of `etcd-backup`."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from kbootstrap.agent.batch import ERRORS, warn
from kbootstrap.agent.etcd import EtcdMember
from kbootstrap.agent.files import Json, content
from kbootstrap.agent.programs import call
from kbootstrap.agent.storage.names import CHANGES, cluster_uid, owner_of
from kbootstrap.agent.storage.rclone import TargetConfig
from kbootstrap.agent.storage.signatures import KeyFile, parse_key_file

PREFIX = "etcd-backup: "
SERVICE = "etcd-backup.service"
KIND = "kbootstrap-backup/v1"
ROUND_SECONDS = 15
"""The time that one segment covers."""
COPY_SECONDS = 3600
"""The timeout for reading or transferring one file."""

# In the directory of the backups:
LAST = "last.json"
LOCK = ".lock"
CACHE = ".targets"
"""For each target, its JSON files, the sizes of its files and its chains."""
SEEN = ".seen"
"""In a target's cache: the backups of its last listing, and those that have vanished."""
STATE = f"{CHANGES}/.state"
QUEUES = f"{CHANGES}/.queues"
"""For each target, hard links to the segments that it lacks."""

RUN_METRICS = "etcd-backup.prom"
RECORDER_METRICS = "etcd-backup-changes.prom"
METRIC_PREFIX = "kbootstrap_backup_"


class Config(NamedTuple):
    """The settings of one etcd host. Sizes are in bytes."""

    cluster: str
    host: str
    kubernetes: str
    members: Mapping[str, str]
    """The client URLs, by host."""
    targets: Mapping[str, TargetConfig]
    upload: str
    """`all`, or `one` if only the leader uploads."""
    keep: Mapping[str, int]
    changes_hours: int
    changes_bytes: int
    directory: str
    metrics: str
    search_path: str
    etcdctl: str
    etcdutl: str
    recipients: str
    inventory: str
    identity: str
    keys: Sequence[str]
    """The files to back up, relative to the root directory. Missing ones are skipped."""
    key_digests: str
    """The digests of the certificates and keys that `up` found valid."""
    sealed_digest: str
    """The digest of the encrypted keys on a dedicated etcd host."""
    encryption: str
    running_encryption: str
    images: str = ""
    """The image registry's directory, if it is backed up too."""
    layout: str = ""
    """The file of the shell functions that find the daemons, if another tool manages the cluster."""
    clocks: Sequence[str] = ()
    """The HTTPS servers of other hosts, with whose clocks this host's is compared."""
    forks: Sequence[Json] = ()
    """The records of the cluster's fork, of its parent's, and so on."""
    signing_key: str = ""
    """The KeyFile. Without it, nothing is signed or checked."""
    spare: int = 128 * 2**20
    """The space that a snapshot leaves free."""
    record_spare: int = 512 * 2**20
    """The free space below which no changes are recorded."""
    replay_bytes: int = 256 * 2**20
    replay_ratio: int = 6
    """A snapshot follows `replay_bytes` of uncompressed changes, or this multiple of the database if that is more."""
    status_seconds: int = 5
    hash_seconds: int = 120
    round_seconds: float = ROUND_SECONDS
    standby_seconds: int = ROUND_SECONDS + 10
    """How long the upload of a segment is left to another host."""
    wait_seconds: int = 900
    """How long a backup waits for another one."""
    retry_seconds: int = 120
    """The recorder's shortest pause after a failed backup."""

    def path(self, *names: str) -> Path:
        """Return a path in the directory of the backups."""
        return Path(self.directory, *names)

    def key(self) -> KeyFile | None:
        """Read the signing key; None if there is none."""
        return parse_key_file(content(self.signing_key)) if self.signing_key else None

    def member(self, host: str = "") -> EtcdMember:
        """Return a host's etcd member; by default, the local one."""
        return EtcdMember(host or self.host, (self.etcdctl,), self.status_seconds, self.members.get(host, ""))

    @property
    def fork(self) -> str:
        """The ID of the cluster's fork; empty for an original."""
        return str(self.forks[0]["id"]) if self.forks else ""

    @property
    def id_host(self) -> str:
        """The end of this host's IDs. A dot would end the ID in a file's name, and a fork's hosts have old names."""
        return self.host.replace(".", "-") + (f"-fork-{self.fork}" if self.fork else "")

    def owner(self) -> str:
        """Return the owner of the cluster's backups."""
        return owner_of(cluster_uid(self.identity), self.fork)


def report(message: object) -> None:
    """Write a message to standard error."""
    warn(f"{PREFIX}{message}")


def journal(message: str, priority: str = "info") -> None:
    """Write a message to the journal, unless the job's output goes there anyway. That of a scope does not."""
    if not os.environ.get("JOURNAL_STREAM"):
        with suppress(*ERRORS):
            call(("logger", "--tag=etcd-backup", f"--priority=daemon.{priority}"), 5, [message.encode()])
