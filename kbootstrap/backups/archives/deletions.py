"""Search the recorded changes for the deletion of a namespace, and for the last moment that had its application.

An application is often removed first, by `helm uninstall` or `kubectl delete`, so the namespace's last state is empty.
"""

import base64
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Literal, NamedTuple

from kbootstrap.backups.archives.changes import read_events
from kbootstrap.backups.archives.finding import BackupSelection, find_backup
from kbootstrap.backups.archives.moments import REVISION
from kbootstrap.backups.archives.protobuf import stored_field
from kbootstrap.backups.archives.sources import LATEST
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Sink, ignore, reported_phase
from kbootstrap.model.cluster import Cluster

SEARCH_SECONDS = 60.0
"""After this time, no earlier chain is fetched."""

_BETWEEN_COMMANDS = timedelta(minutes=10)
"""Workloads that are deleted within this time of each other belong to one removal."""
_WITHIN_COMMAND = timedelta(seconds=30)

_NAMESPACE, _RELEASE = "namespaces", "Helm releases"
_WORKLOADS = ("deployments", "statefulsets", "daemonsets", "cronjobs")
_GENERATED = ("events", "leases", "pods", "jobs", "endpoints", "endpointslices", "replicasets", "controllerrevisions")
_DELETION_TIMESTAMP = (1, 9)  # metadata.deletionTimestamp


class Write(NamedTuple):
    """A change of an object. Setting its deletion timestamp counts as `delete`, as do all changes after that."""

    revision: int
    at: datetime
    resource: str
    verb: Literal["create", "update", "delete"]


@dataclass(frozen=True, slots=True)
class Deletion:
    """The first write of a namespace's deletion, and that of its application's removal; None if none was found."""

    namespace: Write
    application: Write | None

    @property
    def last_revision(self) -> int:
        """The last revision at which the namespace was whole."""
        return (self.application or self.namespace).revision - 1

    def describe(self) -> str:
        """Say what follows `last_revision`."""
        if self.application is None:
            return "the last moment before the namespace was deleted, when it had no workloads"
        if self.application == self.namespace:
            return "the last moment before the namespace was deleted"
        return "the last moment before the namespace's application was removed"


def find_deletion(
    cluster: Cluster, selection: BackupSelection, revision: int, emit: Sink, namespace: str
) -> Deletion | None:
    """Return the last deletion of a namespace up to `revision`; None if the recorded changes do not show one."""
    with reported_phase(emit, "search"):
        return trace_deletion(_history(cluster, selection, revision, namespace))


def trace_deletion(history: Iterable[Write]) -> Deletion | None:
    """Find the last deletion in a namespace's writes, which are given newest first."""
    began: Write | None = None
    first: Write | None = None
    has_workloads = is_contiguous = in_release = False
    for write in history:
        is_application = write.resource in (*_WORKLOADS, _RELEASE)
        gap = first.at - write.at if first else timedelta()
        if (write.resource, write.verb) == (_NAMESPACE, "delete"):
            # What follows is the work of the namespace controller. Helm's history alone is no application.
            began, first = write, write if has_workloads else None
            is_contiguous = in_release = False
        elif gap > _BETWEEN_COMMANDS or (write.verb == "create" and (is_application or write.resource == _NAMESPACE)):
            break
        elif write.resource == _RELEASE:
            # `helm uninstall` first updates the release, and in the end deletes it or updates it again.
            if write.verb == "delete" or (in_release and is_contiguous):
                first = write
            is_contiguous, in_release = write.verb == "delete", write.verb == "delete" or not in_release
        elif write.verb == "delete" and (is_application or (is_contiguous and gap <= _WITHIN_COMMAND)):
            first, is_contiguous, has_workloads = write, True, has_workloads or is_application
        elif write.verb == "create":
            is_contiguous = False
    return Deletion(began, first) if began else None


def parse_write(at: datetime, entry: dict[str, Any], namespace: str) -> Write | None:
    """Return the write of an etcd key-value pair; None if its object is generated or outside the namespace."""
    match base64.b64decode(entry["key"]).decode(errors="replace").split("/")[2:]:
        case [resource, name] if (resource, name) == (_NAMESPACE, namespace):
            pass
        case [*_, resource, scope, name] if scope == namespace and resource not in _GENERATED:
            resource = _RELEASE if name.startswith("sh.helm.release.") else resource
        case _:
            return None
    if "value" not in entry or _is_terminating(base64.b64decode(entry["value"])):
        return Write(entry["mod_revision"], at, resource, "delete")
    return Write(entry["mod_revision"], at, resource, "create" if entry.get("version") == 1 else "update")


def _is_terminating(value: bytes) -> bool:
    try:
        return bool(stored_field(value, *_DELETION_TIMESTAMP))
    except ValueError:  # a custom resource, or encrypted
        return b'"deletionTimestamp":"' in value


def _history(cluster: Cluster, selection: BackupSelection, revision: int, namespace: str) -> Iterator[Write]:
    """Yield a namespace's writes from `revision` backward, chain by chain, for as long as chains can be read."""
    deadline, target = time.monotonic() + cluster.settings.timeouts.scaled(SEARCH_SECONDS), revision
    with suppress(KbootstrapError):
        while time.monotonic() < deadline:
            with find_backup(cluster, replace(selection, backup_id=LATEST, to=f"{REVISION}{target}"), ignore) as backup:
                writes = {
                    write.revision: write
                    for segment in (backup.chain.segments if backup.chain else ())
                    for at, event in read_events(segment, backup.fetched.directory, selection.identity)
                    if (write := parse_write(at, event["kv"], namespace)) and write.revision <= revision
                }
            yield from sorted(writes.values(), reverse=True)
            base = backup.fetched.listing
            yield Write(base.revision, base.made, "", "update")  # its age ends the search in a namespace without writes
            revision, target = min(writes, default=revision + 1) - 1, base.revision - 1
