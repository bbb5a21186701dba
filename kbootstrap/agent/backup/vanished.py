"""Notices backups that have disappeared from a target, although the retention policy keeps them."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable
from pathlib import Path

from kbootstrap.agent.backup.config import SEEN, Config
from kbootstrap.agent.files import content, json_line, parse_object
from kbootstrap.agent.storage.moments import Snapshot
from kbootstrap.agent.storage.names import Origin
from kbootstrap.agent.storage.retention import kept_by_policy
from kbootstrap.agent.system import write

_REPORT_SECONDS = 7 * 86400
"""How long a loss is reported. Nothing can repair it."""


def record_vanished(config: Config, records: Path, path: str, listed: Collection[str], own: Iterable[Snapshot]) -> None:
    """Compare a target's directory `path` with its last listing. `listed` has the IDs of all its complete backups.

    Other hosts prune too, so only a backup that they would have kept counts.
    """
    now, before = int(time.time()), parse_object(content(records / SEEN))
    scope = [path, config.owner(), dict(config.keep)]
    seen, since = (before["seen"], before["vanished"]) if before.get("scope") == scope else ({}, {})
    present = {snapshot.id: (snapshot.host, snapshot.made) for snapshot in own}
    missing = {name: entry for name, entry in seen.items() if name not in listed}
    # Each counts as valid: it may have been when another was pruned.
    snapshots = (
        Snapshot(0, name, host, made, "valid", is_rehearsed=False, is_base=False, origin=Origin(""))
        for name, (host, made) in {**missing, **present}.items()
    )
    lost = {one.id: since.get(one.id, now) for one in kept_by_policy(snapshots, config.keep) if one.id in missing}
    vanished = {name: noticed for name, noticed in lost.items() if abs(now - noticed) < _REPORT_SECONDS}
    seen = {**present, **{name: missing[name] for name in vanished}}
    write(str(records / SEEN), json_line({"scope": scope, "seen": seen, "vanished": vanished}).decode())
