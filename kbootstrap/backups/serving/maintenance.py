"""Rid a temporary etcd of what would make a cluster that starts from its database reject writes."""

from typing import Any

from kbootstrap.backups.serving.scratch import ScratchEnvironment, wait_until_ready
from kbootstrap.errors import CommandFailed
from kbootstrap.kube.etcd import EtcdClient

COPY_SECONDS = 900.0
_MARKER = "kbootstrap-compaction"


def disarm_alarms(scratch: ScratchEnvironment, name: str, etcd: EtcdClient, seconds: float) -> list[dict[str, Any]]:
    """Wait for the etcd process `name`, and disarm and return its database's alarms. Raises Unproven, CommandFailed."""
    alarms: list[dict[str, Any]] = []

    def has_replayed() -> bool:
        try:  # this request goes through the log, after all earlier entries
            alarms.extend(etcd.query("alarm", "list", seconds=2).get("alarms", ()))
        except CommandFailed:
            return False
        return True

    wait_until_ready(scratch, name, has_replayed, seconds=seconds)
    if alarms:
        etcd.run("alarm", "disarm")
    return alarms


def save_compacted(etcd: EtcdClient, file: str) -> None:
    """Save a snapshot without earlier revisions and free pages. Raises CommandFailed."""
    # The marker's deletion keeps the newest revision in the database: etcdutl bumps the last one that it finds there.
    revision = etcd.query("put", _MARKER, "-")["header"]["revision"]
    etcd.run("del", _MARKER)
    for command in (("compaction", "--physical", str(revision)), ("defrag",), ("snapshot", "save", file)):
        etcd.run(*command, seconds=COPY_SECONDS)
