"""LVS: the kernel of the director that holds the VIP forwards connections to the proxies of the control-plane hosts.

keepalived maintains the IPVS table (see keepalived.py) and removes unhealthy servers. This module configures directors
and real servers, and repairs the table after manual changes.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from kbootstrap.components.context import HostContext
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.endpoint import keepalived, nginx
from kbootstrap.components.service import unit_path
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.ipvs import RealServer, VirtualServer, VirtualServers
from kbootstrap.facts.system.units import UnitState
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference import ports
from kbootstrap.model.sections.load_balancer import Lvs
from kbootstrap.render.renderer import render_file
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Absent, File
from kbootstrap.steps.step import Change, Paths, Step, fingerprint
from kbootstrap.steps.unit import Unit, UnitAbsent

ADDRESS_UNIT = "kube-endpoint-address.service"
FULL_WEIGHT = keepalived.FULL_WEIGHT
_RULES_EXIST = sh(t"nft list table ip {keepalived.MASQUERADE_TABLE} >/dev/null 2>&1")
_FLAGS = {"dr": "-g", "nat": "-m", "tunnel": "-i"}


@dataclass(frozen=True, slots=True)
class IpvsTable:
    """Repairs drift in the director's IPVS table: a missing virtual server, extra real servers, or changed weights.

    A missing real server is not drift: keepalived has removed it.
    """

    wanted: VirtualServer

    def needs(self) -> Sequence[Fact[Any]]:
        return (VirtualServers(), UnitState(keepalived.UNIT))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if facts[UnitState(keepalived.UNIT)].active != "active":
            return None  # keepalived is about to create it
        if not touched.isdisjoint((keepalived.CONFIG, unit_path(keepalived.UNIT))):
            return self._restart_if_missing()
        now = next((server for server in facts[VirtualServers()] if server.address == self.wanted.address), None)
        if now is None or (now.scheduler, now.persistence) != (self.wanted.scheduler, self.wanted.persistence):
            shown = "nothing" if now is None else f"{now.scheduler}, persistence {now.persistence} s"
            return Change(
                title=f"restart {keepalived.UNIT}",
                script=sh(t"systemctl restart {keepalived.UNIT}"),
                fingerprint=fingerprint("ipvs", self.wanted),
                diff=f"IPVS forwards {shown} for {self.wanted.address}",
                disrupts=True,
            )
        return self._repair_servers(now)

    def _restart_if_missing(self) -> Change:
        """Restart keepalived if a reload adds no virtual server, as happens if it was started with only VRRP."""
        exists = sh(t"ipvsadm --save --numeric | grep -q -- '-A -t {self.wanted.address} '")
        wait = sh(t"for try in 1 2 3 4 5; do ! {exists} || exit 0; sleep 0.2; done")
        return Change(
            title=f"ensure that IPVS forwards {self.wanted.address}",
            script=sh(t"{wait}\nsystemctl restart {keepalived.UNIT}"),
            fingerprint=fingerprint("ipvs", self.wanted),
            diff="keepalived's configuration changes",
            disrupts=True,
        )

    def _repair_servers(self, now: VirtualServer) -> Change | None:
        methods = {server.address: server.method for server in self.wanted.servers}
        unknown = [server for server in now.servers if methods.get(server.address) != server.method]
        reweighted = [server for server in now.servers if server not in unknown and server.weight != FULL_WEIGHT]
        if not unknown and not reweighted:
            return None
        service = self.wanted.address
        lines = [sh(t"ipvsadm -d -t {service} -r {server.address}") for server in unknown]
        lines += [set_weight(service, replace(server, weight=FULL_WEIGHT)) for server in reweighted]
        return Change(
            title=f"repair the real servers of {self.wanted.address}",
            script=joined(lines),
            fingerprint=fingerprint("ipvs", self.wanted),
            diff="\n".join(
                [
                    *(f"{server.address} ({server.method}) is not managed by kbootstrap" for server in unknown),
                    *(f"{server.address}: weight {server.weight} -> {FULL_WEIGHT}" for server in reweighted),
                ]
            ),
        )


def set_weight(service: str, server: RealServer) -> Script:
    """Shell that sets the weight of a real server."""
    return sh(t"ipvsadm -e -t {service} -r {server.address} {_FLAGS[server.method]} -w {server.weight}")


def lvs(ctx: HostContext) -> list[Step]:
    """Configure the host as an LVS director or real server. Does nothing without load balancers.

    Healthy when `ipvsadm -L -n` on the director shows every control-plane host with its weight.
    """
    cluster, host = ctx.cluster, ctx.host
    if not cluster.load_balancers or cluster.settings.endpoint.vip is None:
        return []
    if host.is_load_balancer:
        return _director(cluster, cluster.lvs)
    return _real_server(cluster, cluster.lvs) if host.is_control_plane else []


def _director(cluster: Cluster, lvs: Lvs | None) -> list[Step]:
    if lvs is None:
        return _remove_rules()
    # keepalived's unit has loaded the rules, but they may have been flushed since.
    load = Command("load the IPVS masquerade rules", sh(t"nft --file {keepalived.MASQUERADE}"), unless=_RULES_EXIST)
    rules = [load] if lvs.method == "nat" else _remove_rules()
    # Nginx is removed last: it serves the VIP until keepalived has created the table.
    return [*rules, IpvsTable(virtual_server(cluster, lvs)), UnitAbsent(endpoint.UNIT), UnitAbsent(nginx.UNIT)]


def _remove_rules() -> list[Step]:
    """Remove the nftables masquerade rules left over from LVS's NAT forwarding method."""
    remove = Command(
        "remove the IPVS masquerade rules",
        sh(t"nft delete table ip {keepalived.MASQUERADE_TABLE}"),
        unless=sh(t"! {_RULES_EXIST}"),
    )
    return [Absent(keepalived.MASQUERADE), remove]


def _real_server(cluster: Cluster, lvs: Lvs | None) -> list[Step]:
    vip = cluster.settings.endpoint.vip
    if lvs is None or lvs.method == "nat" or vip is None:
        return []
    unit = render_file("lvs/address.service.j2", vip=vip, device="tunl0" if lvs.method == "tunnel" else "lo")
    return [File(unit_path(ADDRESS_UNIT), unit), Unit(ADDRESS_UNIT, (unit_path(ADDRESS_UNIT),))]


def vip_cleanup(ctx: HostContext) -> list[Step]:
    """Remove the virtual IP from a former real server, once the load balancers no longer forward to that address.

    With NAT, the VIP is the source of all forwarded packets, and a host drops packets from its own addresses.
    """
    cluster = ctx.cluster
    if not ctx.host.is_control_plane or not cluster.load_balancers:
        return []
    return [UnitAbsent(ADDRESS_UNIT)] if cluster.lvs is None or cluster.lvs.method == "nat" else []


def virtual_server(cluster: Cluster, lvs: Lvs) -> VirtualServer:
    """The expected IPVS table when all real servers are healthy."""
    port = cluster.settings.endpoint.port
    server_port = ports.PROXY_FOR_DIRECTORS if lvs.method == "nat" else port
    servers = tuple(
        RealServer(f"{host.address}:{server_port}", lvs.method, FULL_WEIGHT) for host in cluster.control_planes
    )
    return VirtualServer(f"{cluster.settings.endpoint.vip}:{port}", lvs.scheduler, lvs.persistence_seconds, servers)
