"""The upstream name servers of a node's pods, including CoreDNS."""

from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.context import HostContext
from kbootstrap.components.node.pods import CRICTL_TIMEOUT
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.resolver import (
    DNS_POD_LISTS,
    MAX_NAMESERVERS,
    RESOLV_CONF,
    RESOLVED,
    Resolver,
    ResolverLists,
)
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki import paths
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File, Link
from kbootstrap.steps.step import Change, Paths, Step

POD_RESOLV_CONF = paths.KUBERNETES / "resolv.conf"

_WITHOUT_SERVERS = sh(t"""\
without=
{DNS_POD_LISTS}\
  [ ! -e "$list" ] || grep '^nameserver' "$list" | grep -qv ' 127\\.' || without="$without $pod"
done
""")
"""Shell that sets `$without` to the CoreDNS pods that have only loopback name servers."""


def name_servers(ctx: HostContext) -> list[Step]:
    """Write the kubelet's resolv.conf, and restart CoreDNS pods without a usable one: a pod keeps its initial copy.

    Does nothing if the inventory sets `resolvConf`.
    """
    if "resolvConf" in ctx.settings.kubelet.config:
        return []
    return [
        PodNameServers(POD_RESOLV_CONF, ctx.host.address),
        Command(
            "restart CoreDNS with reachable name servers",
            sh(t"{_WITHOUT_SERVERS}crictl {CRICTL_TIMEOUT} stopp $without"),
            unless=sh(t'{_WITHOUT_SERVERS}[ -z "$without" ]'),
        ),
    ]


@dataclass(frozen=True, slots=True)
class PodNameServers:
    """The resolv.conf that the kubelet reads for each new pod, without servers that only the host can reach.

    If the host's resolv.conf or systemd-resolved's qualifies, it is linked, so that new pods see changes. Otherwise
    the host resolver's upstream servers are written out. If none is known, pods query the host, whose resolver may
    listen on its address. CoreDNS does not start without a server, and with a loopback server a pod would query itself.
    """

    path: PurePosixPath
    host: IPv4Address

    def needs(self) -> Sequence[Fact[Any]]:
        return (Resolver(), PathState(self.path))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        return self._wanted(facts[Resolver()]).diff(facts, touched)

    def _wanted(self, lists: ResolverLists) -> File | Link:
        if lists.resolv_conf.serves_pods:
            return Link(self.path, RESOLV_CONF)
        if lists.resolved.serves_pods:
            return Link(self.path, RESOLVED)
        servers = known_servers(lists) or (str(self.host),)
        lines = (*(f"nameserver {server}" for server in servers[:MAX_NAMESERVERS]), *lists.resolv_conf.other_lines)
        return File(self.path, "".join(f"{line}\n" for line in lines).encode())


def resolv_conf_of(cluster: Cluster, host: Host) -> str:
    """The file from which a node's new pods get their upstream name servers."""
    return str(cluster.settings_for(host).kubelet.config.get("resolvConf", POD_RESOLV_CONF))


def known_servers(lists: ResolverLists) -> tuple[str, ...]:
    """The host's name servers that pods can also reach."""
    return lists.resolv_conf.reachable or lists.resolved.reachable or lists.upstreams
