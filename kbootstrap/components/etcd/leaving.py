"""Move etcd off the hosts that no longer have the etcd role. Their data is kept.

playbooks/up.yml has the order: failed members leave, new ones join, the apiservers switch, the old members leave.
The guard `etcd-member-removed` takes a member out of the cluster; the steps here clean up its host afterward.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import PurePosixPath
from typing import Any
from urllib.parse import urlsplit

from kbootstrap.components.binaries import ETCD, LOCAL_BIN
from kbootstrap.components.certificates import key_pair
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.etcd import backup, defrag, snapshot_schedule
from kbootstrap.components.etcd.bootstrap import IN_USE
from kbootstrap.components.etcd.members import (
    HAS_DATA,
    STATUS,
    etcd_facts,
    former_hosts,
    member_list,
    members,
    require_members,
)
from kbootstrap.components.service import unit_path
from kbootstrap.components.shell.scripts import inline_script
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.signing import SIGNING_KEY
from kbootstrap.grouping import grouped
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import Leaving, MemberState
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.deletion import delete_replaceable
from kbootstrap.steps.effects import Keeps, RemovesMember
from kbootstrap.steps.file import Absent
from kbootstrap.steps.step import Change, Paths, ServingStep, Step, fingerprint
from kbootstrap.steps.unit import RetiredUnit

_FILES = (
    etcd.GUARD,
    LOCAL_BIN / "etcdctl",
    LOCAL_BIN / "etcdutl",
    *(path for stem in (etcd.SERVER, etcd.PEER, etcd.HEALTH_CLIENT) for path in key_pair(stem)),
)


SERVERS_FLAG = "etcd-servers"


@dataclass(frozen=True, slots=True)
class RemoveMember(ServingStep):
    """Stops the etcd member with the peer URL `url` and moves its data to a subdirectory of the data directory."""

    url: str
    data: PurePosixPath = etcd.DATA
    marker: PurePosixPath = etcd.MEMBER_MARKER
    initial: PurePosixPath = etcd.INITIAL_CLUSTER
    commands: PurePosixPath = LOCAL_BIN
    unit: str = etcd.UNIT
    unit_file: PurePosixPath = unit_path(etcd.UNIT)  # noqa: RUF009 - immutable

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def serves(self, facts: Facts) -> bool:
        """Return True: even a stopped etcd member counts toward quorum, so removals are guarded and one at a time."""
        return True

    def diff(self, facts: Facts, touched: Paths) -> Change:
        return Change(
            title="remove the etcd member",
            script=inline_script("etcd-leaving", **asdict(self)),
            fingerprint=fingerprint("removed-member", self.url),
            diff="the host no longer has the etcd role",
            effects=frozenset({Keeps((self.data / "member",), "etcd's data", self.data / "removed-TIMESTAMP")}),
            disrupts=True,
        )


def failed_member(ctx: HostContext) -> list[Step]:
    """Remove etcd from a host that lost the etcd role and is not a healthy voter, as it would block new members."""
    return _removal(ctx) if ctx.host.name in ctx.leaving.failed else []


def former_member(ctx: HostContext) -> list[Step]:
    """Remove a healthy etcd member from a host that lost the etcd role. Run it once no apiserver uses the member."""
    return _removal(ctx) if ctx.host.name in ctx.leaving.healthy else []


def _removal(ctx: HostContext) -> list[Step]:
    return [
        *backup.uninstall(),
        Absent(SIGNING_KEY),
        *snapshot_schedule.uninstall(),
        *defrag.uninstall(),
        RemoveMember(etcd.peer_url(ctx.host)),
        RetiredUnit(unit_path(etcd.UNIT)),
        # The binaries go last: while they are there, the next run continues the removal.
        Command(
            "uninstall etcd",
            sh(t"rm -f {_FILES}\n{delete_replaceable(ETCD.current.parent)}"),
            unless=sh(t"[ ! -d {ETCD.current.parent} ]"),
            effects=frozenset({RemovesMember(ctx.host.name, ctx.host.name in ctx.leaving.healthy)}),
        ),
    ]


def leaving_members(cluster: Cluster, facts: Mapping[str, Facts], wanted: Collection[str]) -> Leaving:
    """Return the hosts that lost the etcd role but still have a member or etcd's files. `wanted` are the run's targets.

    Raises CheckFailed without a quorum, and PreflightFailed if the run has only some of the hosts that a move needs.
    """
    installed = {host.name for host in former_hosts(cluster, facts)}
    others = {host.name for host in cluster.hosts if not host.is_etcd}
    needs_list = any(facts[name][HAS_DATA] for name in installed)
    listed = [
        member for member in (require_members if needs_list else members)(cluster, facts) if member.host in others
    ]
    names = {member.host for member in listed}
    needed = names | {host.name for host in (*cluster.control_planes, *cluster.etcd_members)}
    if names and needed & {*wanted} and (missing := sorted(needed - {*wanted})):
        raise PreflightFailed(
            f"moving etcd off {', '.join(sorted(names))} also needs {', '.join(missing)}",
            hint="run without --limit; for a dead host, provide a freshly installed machine at its address",
        )
    healthy = frozenset(member.host for member in listed if member.is_healthy_voter)
    return Leaving(healthy, frozenset(installed | names) - healthy)


def require_no_move(cluster: Cluster, facts: Mapping[str, Facts]) -> None:
    """Raise PreflightFailed if etcd is not on the inventory's etcd hosts. For runs that do not move etcd."""
    old = [host.name for host in former_hosts(cluster, facts) if facts[host.name][HAS_DATA]]
    new = [host.name for host in cluster.etcd_members if host.name in facts and not facts[host.name][HAS_DATA]]
    if (old or new) and any(facts[IN_USE] for facts in facts.values()):
        lost = [member.host for member in members(cluster, facts) if member.condition is MemberState.LOST]
        raise PreflightFailed(
            "etcd is not on the hosts that the inventory names",
            [
                *(Problem(f"{name}: has etcd's data, but not the etcd role") for name in old),
                *(Problem(f"{name}: has the etcd role, but no data") for name in new),
            ],
            hint=Advice("run {} first", ("node", "replace", *lost) if lost else "up"),
        )


def require_same_cluster(cluster: Cluster, facts: Mapping[str, Facts]) -> None:
    """Raise PreflightFailed if the run could point the apiservers at a different etcd cluster."""
    ids = {name: status.cluster for name, facts in etcd_facts(cluster, facts).items() if (status := facts[STATUS])}
    clusters = grouped(ids, ids.__getitem__)
    if len(clusters) > 1:
        raise PreflightFailed(
            "the hosts run more than one etcd cluster",
            [Problem(f"{', '.join(hosts)}: cluster {number:x}") for number, hosts in clusters.items()],
            hint="`etcdctl get /registry --prefix --count-only -w fields` on a host counts its objects; on the hosts of"
            f" the cluster that you give up: `systemctl disable --now {etcd.UNIT}`; then run the command again",
        )
    listed, used = member_list(cluster, facts), _servers_in_use(cluster, facts)
    known = {urlsplit(url).hostname for member in listed for url in (*member.peer_urls, *member.client_urls)}
    known |= {str(cluster.host(name).address) for name in ids}
    if listed and used and not used & known and SERVERS_FLAG not in cluster.settings.kube_apiserver.extra_args:
        raise PreflightFailed(
            f"the apiservers use etcd at {', '.join(sorted(used))}, but the inventory's hosts run another etcd cluster",
            hint="to keep the cluster in use, have its hosts in the inventory, start their members and stop the"
            f" others; to switch to the other one, run `rm {kube_apiserver.FLAGS.path}` on the control-plane hosts",
        )


def _servers_in_use(cluster: Cluster, facts: Mapping[str, Facts]) -> set[str]:
    """Return the etcd addresses configured in the apiservers' units."""
    return {
        str(host.address) if (address := urlsplit(url).hostname) == str(etcd.LOOPBACK) else str(address)
        for host in cluster.control_planes
        if host.name in facts
        for value in facts[host.name].get(kube_apiserver.FLAGS, {}).get(SERVERS_FLAG, ())
        for url in value.split(",")
    }
