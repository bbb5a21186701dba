"""Find etcd members that have lost their data and run all the same.

kbootstrap's own members refuse to start without data. kubeadm's first member starts an empty cluster with the same ID.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import datetime

from kbootstrap.agent.storage.names import LOCAL
from kbootstrap.components.etcd.members import BUMP_REVISION
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.backups import BackupCopy, BackupListing
from kbootstrap.facts.installed.etcd import MemberStatus
from kbootstrap.hosts.backup_program import BACKUPS
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.records.restore_record import DONE, IN_PROGRESS, read_record


@dataclass(frozen=True, slots=True, order=True)
class KnownRevision:
    """A revision that etcd has reached, and the evidence for it, such as "the backup ID"."""

    revision: int
    source: str


def emptied_members(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, KnownRevision]:
    """Return the hosts whose members have a leader, and yet a revision below a known one. Without one, they may lag."""
    layout = layout_of(cluster)
    hosts = {host.name: facts[host.name] for host in cluster.etcd_members if host.name in facts}
    members = {name: member for name, facts in hosts.items() if (member := facts[layout.etcd_status])}
    backups = [
        backup for facts in hosts.values() for backup in facts.get(BACKUPS, BackupListing()).locations.get(LOCAL, ())
    ]
    emptied = {}
    for name, member in members.items():
        listed = {peer.id for peer in hosts[name][layout.etcd_members]}
        restore = read_record(hosts[name], IN_PROGRESS)
        goes_back = restore and (restore.undoing or not restore.survivor)
        if not member.leader or member.member not in listed or goes_back:
            continue
        of_others = (
            KnownRevision(other.revision, f"the member on {host}")
            for host, other in members.items()
            if other.member not in listed and (other.leader or other.cluster == member.cluster)
        )
        known = max((_last_recorded(member, backups, hosts[name]), *of_others))
        if all(peer.revision < known.revision for peer in members.values() if peer.member in listed):
            emptied[name] = known
    return emptied


def _last_recorded(member: MemberStatus, backups: Collection[BackupCopy], facts: Facts) -> KnownRevision:
    """Return the revision of the last backup or restore. Backups of a restore that was undone do not count."""
    by_time = {
        backup.created: KnownRevision(backup.revision, f"the backup {backup.id}")
        for backup in backups
        if backup.revision < BUMP_REVISION or backup.cluster_id == f"{member.cluster:x}"
    }
    if restore := read_record(facts, DONE):
        by_time[datetime.fromisoformat(restore.began)] = KnownRevision(BUMP_REVISION, "the last restore")
    return by_time[max(by_time)] if by_time else KnownRevision(0, "")
