"""etcd's members as its hosts see them, and how they are taken out."""

import time
from collections.abc import Collection, Mapping
from typing import Any

from kbootstrap.components.binaries import ETCD, LOCAL_BIN
from kbootstrap.components.control_plane import etcd
from kbootstrap.errors import CheckFailed, PreflightFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.etcd import EtcdHash, EtcdMembers, ListedMember
from kbootstrap.facts.fact import Fact, Facts, read
from kbootstrap.facts.guard import Guard
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.membership import Act, Change, Condition, Member, Refusal, next_change
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.parallel import on_all

STATUS = etcd.STATUS
HASH = EtcdHash(STATUS.etcdctl)
LISTED = EtcdMembers(LOCAL_BIN / "etcdctl")
HAS_DATA = Guard(f"[ -d {etcd.DATA}/member ]")
INSTALLED = Guard(f"[ -d {ETCD.current.parent} ]")
"""Whether kbootstrap's etcd is on the host: its binaries are installed first and removed last."""
LOOK: tuple[Fact[Any], ...] = (STATUS, LISTED, HAS_DATA, INSTALLED)
"""The facts that give the state of a host's member. A host without the etcd role may still have one."""

SETTLE_SECONDS = 120.0
"""For all changes: etcd takes none within 5 s of a member's coming or going (HealthInterval)."""
PAUSE_SECONDS = 1.0


def former_hosts(cluster: Cluster, seen: Mapping[str, Facts]) -> list[Host]:
    """The hosts that have etcd installed but no longer have the etcd role."""
    return [host for host in cluster.hosts if not host.is_etcd and host.name in seen and seen[host.name][INSTALLED]]


def etcd_facts(cluster: Cluster, seen: Mapping[str, Facts]) -> dict[str, Facts]:
    """The facts of the etcd hosts, followed by those of the former ones."""
    hosts = (*cluster.etcd_members, *former_hosts(cluster, seen))
    return {host.name: seen[host.name] for host in hosts if host.name in seen}


def member_list(cluster: Cluster, seen: Mapping[str, Facts]) -> tuple[ListedMember, ...]:
    """etcd's own list of members; empty without a quorum."""
    return next((facts[LISTED] for facts in etcd_facts(cluster, seen).values() if facts[LISTED]), ())


def members(cluster: Cluster, seen: Mapping[str, Facts]) -> tuple[Member, ...]:
    """The members by etcd's list, from what was read of its hosts; none where no quorum answers."""
    return tuple(_member(cluster, one, seen) for one in member_list(cluster, seen))


def _member(cluster: Cluster, listed: ListedMember, seen: Mapping[str, Facts]) -> Member:
    host = _host_of(cluster, listed)
    name = host.name if host else listed.name or f"{listed.id:x}"
    facts = seen.get(name)
    status = facts[STATUS] if facts else None
    leads = status is not None and status.leader == listed.id
    return Member(name, _condition(host, listed, facts), listed.learner, leads, listed.id)


def _host_of(cluster: Cluster, listed: ListedMember) -> Host | None:
    """The host at its address; else that of its name, which has moved to another address since."""
    hosts = cluster.hosts
    there = next((host for host in hosts if etcd.peer_url(host) in listed.peer_urls), None)
    return there or next((host for host in hosts if host.name == listed.name), None)


def _condition(host: Host | None, listed: ListedMember, facts: Facts | None) -> Condition:
    if facts is None or host is None:
        return Condition.SILENT
    status = facts[STATUS]
    if status is not None and status.member == listed.id:
        return Condition.WELL if status.leader else Condition.SILENT
    if not listed.client_urls:  # it tells them when it has started
        return Condition.UNSTARTED
    return Condition.SILENT if facts[HAS_DATA] and etcd.peer_url(host) in listed.peer_urls else Condition.LOST


def look_at_members(cluster: Cluster, connections: Mapping[str, Connection]) -> tuple[Member, ...]:
    """The members as they are now. Raises CheckFailed when no quorum answers."""
    return require_members(cluster, read_members(cluster, connections))


def read_members(cluster: Cluster, connections: Mapping[str, Connection]) -> dict[str, Facts]:
    """Read LOOK from the connected etcd hosts, and from all other hosts if members may be there."""
    hosts = {host.name: connections[host.name] for host in cluster.etcd_members if host.name in connections}
    seen = on_all(hosts, lambda _name, host: read(host, LOOK))
    others = {name: connection for name, connection in connections.items() if name not in seen}
    found = members(cluster, seen)
    if not found or any(member.host in others for member in found):
        seen |= on_all(others, lambda _name, host: read(host, LOOK))
    return seen


def require_members(cluster: Cluster, seen: Mapping[str, Facts]) -> tuple[Member, ...]:
    """The same from what was read. Raises CheckFailed when no quorum answers."""
    found = members(cluster, seen)
    if not found:
        raise CheckFailed(
            "no etcd member says who belongs to it: there is no quorum",
            hint=f"start stopped members with `systemctl start {etcd.UNIT}`; `kbootstrap status` says what else is"
            " wrong with them; lost for good: `kbootstrap restore`",
        )
    return found


def take_out(cluster: Cluster, connections: Mapping[str, Connection], leaving: Collection[str], emit: Sink) -> None:
    """Removes the members that are lost, and those of the hosts that are `leaving`: one by one, after a new look each.

    Raises PreflightFailed when etcd would be left without a quorum, CheckFailed when it does not take the change.
    """
    deadline, said = time.monotonic() + SETTLE_SECONDS * cluster.settings.timeouts.scale, ""
    while True:
        there = look_at_members(cluster, connections)
        change = next_change(there, {member.host for member in there} - {*leaving})
        if isinstance(change, Refusal):
            raise PreflightFailed(f"no etcd member can be removed: {change.reason}")
        if change is None or change.act not in _COMMANDS:
            break
        if time.monotonic() > deadline:
            raise CheckFailed(f"etcd does not {change.act} its member", host=change.host, output=said, hint=AGAIN)
        said = _carry_out(change, there, connections)
        if said:
            time.sleep(PAUSE_SECONDS)
        else:
            emit(Note(_COMMANDS[change.act][1], host=change.host))
    if change is not None and any(member.host in leaving for member in there):
        raise PreflightFailed(f"no etcd member can be removed while {change.host} is on its way in", hint=UP_FIRST)


AGAIN = "`kbootstrap status` says how etcd is; run the same command again once it is well"
UP_FIRST = "`kbootstrap up` goes on with it; then run the same command again"

_COMMANDS: Mapping[Act, tuple[str, str]] = {
    Act.REMOVE: ("member remove", "its etcd member is removed"),
    Act.HAND_OVER: ("move-leader", "its etcd member leads now"),
}


def _carry_out(change: Change, there: Collection[Member], connections: Mapping[str, Connection]) -> str:
    """What etcd said against it; the leader is asked, who alone can hand over."""
    well = [member for member in there if member.condition is Condition.WELL and not member.learner]
    asked = max(well, key=lambda member: member.leads).host
    command = f"{LOCAL_BIN / 'etcdctl'} --command-timeout=10s {_COMMANDS[change.act][0]} {change.member:x}"
    done = connections[asked].run(command)
    return "" if done.ok else done.errors or done.text or f"exit code {done.exit_code}"
