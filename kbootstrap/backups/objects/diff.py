"""`backup diff`: the objects that were deleted, created or changed since a backup."""

import difflib
from dataclasses import dataclass
from functools import partial
from typing import Literal

import yaml

from kbootstrap.backups.archives.deletions import find_deletion
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.opening import open_backup
from kbootstrap.backups.objects import kinds
from kbootstrap.backups.objects.api import Key, Listing, cluster_api
from kbootstrap.backups.objects.backup import describe_unreadable, read_backup
from kbootstrap.backups.objects.manifests import comparable
from kbootstrap.backups.objects.scope import Scope, require_namespaces, select, with_dependents
from kbootstrap.events import Sink, reported_phase
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.kube.client import Object
from kbootstrap.masking.data import mask_versions
from kbootstrap.model.cluster import Cluster


@dataclass(frozen=True, slots=True)
class Difference:
    """What has happened to an object since the backup. A changed object has a unified `diff`, without secrets."""

    key: Key
    change: Literal["deleted", "created", "changed"]
    diff: str = ""


def diff_backup(
    cluster: Cluster, selection: BackupSelection, scope: Scope, emit: Sink
) -> tuple[str, list[Difference], list[str]]:
    """Compare a backup with the cluster. Return its description, the differences, and the kinds that are unreadable.

    Raises InvalidInput, BackupUnusable and Unreachable.
    """
    with connect_reachable(cluster, cluster.control_planes) as (hosts, _), cluster_api(cluster, hosts) as api:
        with open_backup(cluster, selection, emit) as backup:
            stored = read_backup(cluster, backup, scope, emit)
        with reported_phase(emit, "compare"):
            live = api.read(scope.namespaces or None, kinds.TRANSIENT, stored)
    require_namespaces(
        [name for name in scope.namespaces if Key(*kinds.NAMESPACE, "", name) not in live.objects],
        stored.objects,
        partial(find_deletion, cluster, selection, backup.revision, emit),
    )
    unreadable = [*describe_unreadable(stored, "the backup"), *describe_unreadable(live, "the cluster")]
    return backup.describe(), compare(stored, live, scope), unreadable


def compare(backup: Listing, live: Listing, scope: Scope) -> list[Difference]:
    """Compare the scope's objects, except those that controllers generate. Raises InvalidInput for unknown names."""
    both = Listing({**live.resources, **backup.resources}, live.objects | backup.objects)
    unreadable = backup.unreadable | live.unreadable
    differences = []
    for key in sorted(with_dependents(select(scope, both), both), key=lambda key: (key.namespace, key.kind, key)):
        item, before, now = both.objects[key], backup.objects.get(key), live.objects.get(key)
        if key.group_kind in unreadable or kinds.is_generated(item, both.objects) or kinds.is_revision(item):
            continue
        if before is None or now is None:
            differences.append(Difference(key, "created" if now else "deleted"))
        elif diff := _diff(before, now):
            differences.append(Difference(key, "changed", diff))
    return differences


def _diff(stored: Object, live: Object) -> str:
    before, now = comparable(stored), comparable(live)
    for shown, item in ((before, stored), (now, live)):
        if kinds.is_terminating(item):
            shown["metadata"]["deletionTimestamp"] = item["metadata"]["deletionTimestamp"]
    if before == now:
        return ""
    old, new = (yaml.safe_dump(item, allow_unicode=True).splitlines() for item in mask_versions(before, now))
    return "\n".join(list(difflib.unified_diff(old, new, lineterm=""))[2:])
