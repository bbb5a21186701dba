"""Detects corruption: the hash of the member's keys must be that of most reachable members."""

from __future__ import annotations

import time
from typing import NamedTuple

from kbootstrap.agent.backup.config import Config, report
from kbootstrap.agent.batch import explained
from kbootstrap.agent.files import Json
from kbootstrap.agent.system import Failure

_COMPACTED = "has been compacted"


class Hash(NamedTuple):
    """A hash covers the writes since the last compaction."""

    value: int
    compacted: int


def compare_members(config: Config, revision: int) -> Json:
    """Return the `hashkv` of a manifest. Raises Failure if this host's member may be corrupt."""
    for pause in (0, 2, 3):  # a compaction does not happen everywhere at once
        time.sleep(pause)
        try:
            hashes = _hashes(config, revision)
        except Failure as error:
            if _COMPACTED not in str(error):
                raise
            # The apiserver keeps five minutes of history, and the snapshot has taken longer.
            revision = config.member().status()["header"]["revision"]
            hashes = _hashes(config, revision)
        if len(set(hashes.values())) == 1:
            break
    own = hashes[config.host]
    values = {name: other.value for name, other in hashes.items() if other.compacted == own.compacted}
    for name in sorted(hashes.keys() - values.keys()):
        report(f"the etcd member of {name} was compacted meanwhile: its hash cannot be compared")
    if (agreeing := [*values.values()].count(own.value)) < len(values):
        for name, value in values.items():
            report(f"the keys of {name} at revision {revision} have the hash {value}")
        if 2 * agreeing <= len(values):
            raise Failure(f"the etcd member of {config.host} differs from the other members: it may be corrupt")
        report(f"the etcd members have different data: those that differ from {config.host} may be corrupt")
    return {"revision": revision, "hash": own.value, "compact_revision": own.compacted, "members": values}


def _hashes(config: Config, revision: int) -> dict[str, Hash]:
    hashes = {}
    for name in dict.fromkeys((config.host, *config.members)):
        member = config.member(name)
        try:
            member.status()  # etcdctl would retry the request for a hash until its long timeout
            with explained(f"the etcd member of {name} returned no hash of its keys"):
                [response] = member.query("endpoint", "hashkv", f"--rev={revision}", seconds=config.hash_seconds)
            hashes[name] = Hash(response["HashKV"].get("hash", 0), response["HashKV"].get("compact_revision", 0))
        except Failure as error:
            if name == config.host or _COMPACTED in str(error):
                raise
            report(error)
    return hashes
