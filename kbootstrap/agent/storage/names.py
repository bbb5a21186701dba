"""The names of stored backups, and whose they are. docs/explanation/continuous-backups.md has the format."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from kbootstrap.agent.system import read

LOCAL = "local"
"""The location name of the host itself; all other locations are targets."""
CHANGES = "changes"
"""The directory of the segments, beside the snapshots on a host or at a target."""
DAMAGED = ".damaged"
"""The suffix of the file that marks a corrupt segment."""
BACKUP_ID = re.compile(r"(?P<cluster>[a-z0-9-]+)-(?P<stamp>\d{8}T\d{6}Z)-(?P<host>[a-z0-9-]+)", re.ASCII)
FORK_ID = "[0-9a-f]{8}"

_FORK = re.compile(rf"-fork-({FORK_ID})(?:\.|$)|(?:^|_)f({FORK_ID})(?:_|$)")
_SEGMENT = re.compile(
    r"(\d{13})-(\d{13})-(\d+)-(\d+)-([0-9a-f]{16})-([0-9a-f]+)-([a-z0-9.-]+)(?:_([0-9a-f]*)_([0-9a-f]+))?\.gz\.age",
    re.ASCII,
)


class Origin(NamedTuple):
    """What a snapshot must share with the changes that are replayed on it. Earlier releases recorded only `etcd_id`."""

    etcd_id: str
    owner: str = ""
    """The first eight characters of the cluster's ID; for a fork, `f` and the fork's ID."""
    basis: str = ""
    """A digest of the keys, the recipients and the Kubernetes version."""


class SegmentName(NamedTuple):
    """A file with the revisions after `after` up to `last`, which arrived between two Unix times in milliseconds."""

    since: int
    until: int
    after: int
    last: int
    digest: str
    host: str
    origin: Origin

    def __str__(self) -> str:
        etcd_id, owner, basis = self.origin
        numbers = f"{self.since:013}-{self.until:013}-{self.after}-{self.last}"
        return f"{numbers}-{self.digest}-{etcd_id}-{self.host}{f'_{owner}_{basis}' if basis else ''}.gz.age"


def parse_segments(names: Iterable[str]) -> list[SegmentName]:
    """Return the segments among the names of files, oldest first."""
    segments = []
    for match in filter(None, map(_SEGMENT.fullmatch, names)):
        since, until, after, last, digest, etcd_id, host, owner, basis = match.groups("")
        origin = Origin(etcd_id, owner, basis)
        segments.append(SegmentName(int(since), int(until), int(after), int(last), digest, host, origin))
    return sorted(segments)


def segment_directory(milliseconds: int) -> str:
    """Return a target's directory for a time. There is one for each 1,000 s, so the newest are listed cheaply."""
    return f"{milliseconds // 10**6:07}"


def directories_from(milliseconds: int) -> str:
    """Return a glob for the directory of a time, and for all later ones."""
    first = segment_directory(milliseconds)
    later = (
        f"{first[:place]}[{int(digit) + 1}-9]{'?' * (len(first) - place - 1)}"
        for place, digit in enumerate(first)
        if digit != "9"
    )
    return f"{{{','.join((first, *later))}}}"


def segment_path(name: str) -> str:
    """Return the path of a segment or its marker at a target. Earlier releases used no subdirectory."""
    return f"{segment_directory(int(name[14:27]))}/{name}" if "_" in name else name


def fork_of(name: str) -> str:
    """Return the fork that a backup's ID, a file or an owner names; empty for the original."""
    match = _FORK.search(name)
    return match[1] or match[2] if match else ""


def owner_of(uid: str, fork: str) -> str:
    """Return the owner of a cluster's backups, for `owns`. A fork has its parent's ID, so that is not its owner."""
    return f"f{fork}" if fork else uid


def owner_tag(uid: str, fork: str) -> str:
    """Return the owner as an Origin has it."""
    return owner_of(uid[:8], fork)


def owns(own_uid: str, backup_uid: str) -> bool:
    """Whether a backup with this cluster ID, or its beginning, is a cluster's own.

    Only a cluster that is older than IDs has backups without one. It has no ID, or a derived one: a version 5 UUID.
    """
    if fork_of(own_uid) or fork_of(backup_uid):
        return own_uid == backup_uid
    return own_uid.startswith(backup_uid) if backup_uid else own_uid[14:15] in ("", "5")


def cluster_uid(identity: str) -> str:
    """Return the cluster's ID from a host's identity file; empty if that is damaged, which must not stop backups."""
    match = re.search(r'"id": *"([0-9a-f]{8}[0-9a-f-]{28})"', read(identity))
    return match[1] if match else ""
