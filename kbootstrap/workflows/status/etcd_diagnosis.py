"""What is wrong with etcd, and what repairs it."""

from collections.abc import Iterator

from kbootstrap.components.control_plane import etcd
from kbootstrap.facts.etcd import AlarmKind
from kbootstrap.model.membership import quorum
from kbootstrap.model.settings import Settings
from kbootstrap.workflows.status.status import Status
from kbootstrap.workflows.status.trouble import Trouble

RAFT_LAG = 1_000
"""Entries behind the leader from which on a member is called late; etcd itself sends a snapshot at 5,000."""

DATABASE_SHARE = 0.8
"""Of the quota, from which on the database is called large: at 1 etcd takes no more writes."""

LEAST_DISK_BYTES = 128 * 2**20
"""Two segments of etcd's log: it makes each whole before it writes in it, and ends where it cannot."""

RESTORE = "restore a backup (`kbootstrap restore -h`)"
_OPEN_PEER_PORT = f"open TCP port {etcd.PEER_PORT} between the etcd hosts"


def etcd_troubles(status: Status, settings: Settings) -> Iterator[Trouble]:
    """Those of the cluster as a whole, then of each member that runs."""
    yield from _quorum(status)
    yield from _alarms(status, settings)
    yield from _members(status, settings)
    for host, space in status.disks.items():
        if space.mount and space.free_bytes < LEAST_DISK_BYTES:
            free = f"{space.free_bytes / 2**20:.0f} MiB are left on {space.mount}"
            yield Trouble(
                host, f"its disk with etcd's data is full: {free}", "make room there; etcd then starts by itself"
            )


def replacement(status: Status, host: str) -> str:
    """The next step for a member whose data are damaged, or that was removed."""
    if host in status.non_members:  # all at once: `node replace` refuses while other hosts are broken
        removed = (name for name in status.non_members if name == host or status.is_crashing(name, etcd.UNIT))
        return f"`kbootstrap node replace {' '.join(removed)} --force`"
    others = sum(member is not None for name, member in status.members.items() if name != host)
    if others >= quorum(len(status.members)):
        return f"`kbootstrap node replace {host} --force`"
    if len(status.members) > 2:
        return f"bring the other members back first; if their data are damaged too, {RESTORE}"
    return f"etcd has no quorum without this member: {RESTORE}"


def _quorum(status: Status) -> Iterator[Trouble]:
    """Members on hosts that cannot be read may be healthy; one that knows of a leader proves that there is a quorum."""
    answering = [member for member in status.members.values() if member is not None]
    members = status.members.keys() - status.non_members
    unknown = sum(host in status.unreachable for host in members)
    needed = quorum(len(members))
    if len(answering) + unknown < needed:
        yield Trouble(
            "etcd",
            f"{len(answering)} of {len(members)} members answer, {needed} are a quorum: nothing can be written",
            f"bring the other members back, as listed below; if they are lost for good, {RESTORE}",
        )
    elif answering and not any(member.leader for member in answering):
        advice = "bring back the hosts that cannot be read" if len(answering) < needed else _OPEN_PEER_PORT
        yield Trouble("etcd", "no member knows of a leader: nothing can be written", advice)


def _alarms(status: Status, settings: Settings) -> Iterator[Trouble]:
    """Every member reports the alarms of all."""
    members = [member for member in status.members.values() if member]
    if any(member.has_alarm(AlarmKind.NOSPACE) for member in members):
        size = max(member.db_bytes for member in members)
        what = f"alarm:NOSPACE: the database has reached its quota at {size / 2**20:.0f} MiB, and rejects writes"
        has_room = size < settings.etcd.quota_bytes * DATABASE_SHARE
        yield Trouble("etcd", what, "`kbootstrap up` disarms the alarm" if has_room else _raise_quota(size))
    if not any(member.has_alarm(AlarmKind.CORRUPT) for member in members):
        return
    diverged = status.runtime.diverged if status.runtime else None
    for host in diverged or ():
        what = "alarm:CORRUPT: the data of its etcd member differ from the others', and etcd rejects writes"
        yield Trouble(host, what, replacement(status, host))
    if diverged == ():
        yield Trouble("etcd", "alarm:CORRUPT, though all members now agree", "`kbootstrap up` disarms the alarm")
    if diverged is None:
        what = "alarm:CORRUPT, and no quorum of members is known to have the same data"
        yield Trouble("etcd", what, f"bring back the members that do not respond; if all respond, {RESTORE}")


def _reconnect(status: Status) -> str:
    """A leader whose Raft configuration lacks a member sends it nothing, whatever `member list` shows.

    See `etcd.SNAPSHOT_ENTRIES` for how that happens.
    """
    leader = next((host for host, one in status.members.items() if one and one.leader == one.member), None)
    if leader is None:
        return _OPEN_PEER_PORT
    return (
        f"{_OPEN_PEER_PORT}; if it is open, run `systemctl restart etcd` on {leader}, the leader,"
        f" and if that helps, `kbootstrap node replace {leader} --force`"
    )


def _raise_quota(size: int) -> str:
    return f"set `etcd: {{quota_bytes: {2 * size}}}` or more in the inventory, then `kbootstrap up`"


def _members(status: Status, settings: Settings) -> Iterator[Trouble]:
    newest = max((member.raft_index for member in status.members.values() if member), default=0)
    stopped = {service.host for service in status.stopped if service.unit == etcd.UNIT}
    for host, member in status.members.items():
        if member is None:
            if host not in status.unreachable and host not in stopped:  # those are reported with their cause
                yield Trouble(host, "its etcd member does not answer", status.restart_advice(host, etcd.UNIT))
            continue
        if member.learner:
            yield Trouble(
                host, "its etcd member is on its way in, and has no vote yet", "`kbootstrap up` goes on with it"
            )
        if host in status.astray:
            yield Trouble(
                host, "its etcd member counts on others that are gone", f"`kbootstrap node replace {host} --force`"
            )
        if not member.leader and any(other and other.leader for other in status.members.values()):
            yield Trouble(host, "its etcd member is cut off from the leader", _reconnect(status))
        if newest - member.raft_index > RAFT_LAG:
            behind = newest - member.raft_index
            yield Trouble(host, f"its etcd member is {behind} entries behind", "is its disk slow, or its network?")
        if member.db_bytes > settings.etcd.quota_bytes * DATABASE_SHARE and not member.has_alarm(AlarmKind.NOSPACE):
            fragmented = member.db_used_bytes < member.db_bytes / 2
            yield Trouble(
                host,
                f"its etcd database has {member.db_bytes / 2**20:.0f} MiB of {settings.etcd.quota_bytes / 2**20:.0f}",
                "on the host: `etcdctl defrag`, one member at a time" if fragmented else _raise_quota(member.db_bytes),
            )
