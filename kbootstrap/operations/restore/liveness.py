"""Evidence that a cluster still has a quorum, or that hosts which were declared lost are running.

A host behind a network partition cannot be told from a dead one, so the absence of evidence proves nothing: the user
must name the lost hosts.
"""

import socket
import ssl
from collections.abc import Collection, Iterator, Mapping

from kbootstrap.components.control_plane import etcd
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.network.reachability import CONNECT_SECONDS, PeerPort, PeerPorts
from kbootstrap.health.status.status import Status
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_HERE = "this machine"


def require_no_quorum(status: Status, *, unfinished: bool) -> None:
    """Raise PreflightFailed if etcd or the API serves. With an `unfinished` restore, only the API counts.

    Members that have restarted empty do not count, nor does the API that they serve.
    """
    served = () if status.etcd.emptied else status.endpoint.responded
    problems = [Problem(f"{host}: the API is ready at {status.endpoint.address}") for host in served]
    if not unfinished:
        led = (host for host, member in status.etcd.intact_members.items() if member.leader)
        problems = [*(Problem(f"{host}: its etcd member has a leader") for host in led), *problems[:1]]
    if problems:
        raise PreflightFailed(
            "etcd has a quorum, so there is nothing to recover",
            problems,
            hint=Advice("{} shows what is wrong, and how to replace a lost member", "status"),
        )


def require_lost(
    cluster: Cluster, without: Collection[str], connections: Mapping[str, Connection], status: Status
) -> None:
    """Raise PreflightFailed if an etcd or control-plane host in `without`, or an unknown holder of the VIP, responds.

    `connections` has all reachable hosts. Each of them looks, because it may be on the other side of a partition.
    """
    lost = [host for host in cluster.hosts if host.name in without and (host.is_etcd or host.is_control_plane)]
    if reachable := [host.name for host in lost if host.name in connections]:
        raise PreflightFailed(
            "hosts in --without are reachable",
            [Problem(f"{name}: this machine can log in") for name in reachable],
            hint="omit them from --without: their data may be the newest, and they become members again even if they"
            " have none; to abandon them, power them off",
        )
    if problems := [*_open_ports(cluster, lost, connections, status)]:
        raise PreflightFailed(
            "the lost hosts may still be running, and two clusters would then serve",
            problems,
            hint="power them off, or repair the network and SSH access to them and omit them from --without",
        )


def _open_ports(
    cluster: Cluster, lost: Collection[Host], connections: Mapping[str, Connection], status: Status
) -> Iterator[Problem]:
    tls = {PeerPort(host.address, port): host.name for host in lost for port in _tls_ports(cluster, host)}
    if (vip := cluster.settings.endpoint.vip) and not status.endpoint.vip_holders:
        tls[PeerPort(vip, cluster.settings.endpoint.port)] = "the VIP, which no reachable host holds"
    owners = {PeerPort(host.address, host.ssh.port): host.name for host in lost} | tls
    if not owners:
        return
    fact = PeerPorts(tuple(owners))
    states = on_all(connections, lambda _name, host: read_facts(host, (fact,))[fact])
    # Behind a bastion or NAT, these addresses may belong to other machines in this machine's network.
    is_direct = not any(host.ssh.jump or host.ssh_address for host in cluster.hosts)
    seconds = CONNECT_SECONDS * cluster.settings.timeouts.scale
    here = on_all({str(peer): peer for peer in tls if is_direct}, lambda _name, peer: _speaks_tls(peer, seconds))
    for peer, owner in owners.items():
        witnesses = [
            *([_HERE] if here.get(str(peer)) else []),
            *(name for name in states if states[name][peer] == "open"),
        ]
        if witnesses:
            yield Problem(f"{owner}: {peer} accepts connections from {', '.join(witnesses[:3])}")


def _tls_ports(cluster: Cluster, host: Host) -> Iterator[int]:
    if host.is_etcd:
        yield from (etcd.CLIENT_PORT, etcd.PEER_PORT)
    if host.is_control_plane:
        yield cluster.apiserver_port


def _speaks_tls(peer: PeerPort, seconds: float) -> bool:
    """Whether a TLS server responds. A TCP handshake proves nothing here: some VPN clients complete every one."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # nothing is sent or trusted
    try:
        with socket.create_connection((str(peer.address), peer.port), seconds) as plain, context.wrap_socket(plain):
            return True
    except OSError as error:
        return "ALERT" in str(error)  # TLS 1.2 asks for the client certificate during the handshake
