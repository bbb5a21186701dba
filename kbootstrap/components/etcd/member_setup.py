"""The name, peer URLs and data directory of each host's etcd member, whichever tool has set it up."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.components.binaries import ETCD
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd import etcd_tools
from kbootstrap.facts.fact import read_facts
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.daemon_config import ConfiguredDaemon, DaemonConfig
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

ETCD_CONFIG = ConfiguredDaemon("etcd")


@dataclass(frozen=True, slots=True)
class MemberSetup:
    """What it takes to replace a member's data."""

    name: str
    peer_urls: str
    """Separated by commas."""
    data: PurePosixPath
    owner: str
    """The argument of `chown` for the data."""
    etcdutl: PurePosixPath


def member_setups(cluster: Cluster, connections: Mapping[str, Connection]) -> dict[str, MemberSetup]:
    """Return the members by host. Those that are not connected, or not configured, have the layout's defaults."""
    hosts = {host.name: host for host in cluster.etcd_members}
    if not layout_of(cluster).tool:
        owner, etcdutl = f"{etcd.USER}:{etcd.USER}", ETCD.path("etcdutl")
        return {name: MemberSetup(name, etcd.peer_url(host), etcd.DATA, owner, etcdutl) for name, host in hosts.items()}
    connected = {name: connections[name] for name in hosts if name in connections}
    configs = on_all(connected, lambda _name, host: read_facts(host, (ETCD_CONFIG,))[ETCD_CONFIG])
    return {name: _configured(host, configs.get(name) or DaemonConfig({})) for name, host in hosts.items()}


def _configured(host: Host, config: DaemonConfig) -> MemberSetup:
    return MemberSetup(
        name=config.flags.get("name", host.name),
        peer_urls=config.flags.get("initial-advertise-peer-urls", etcd.peer_url(host)),
        data=config.data_directory or etcd.DATA,
        owner=config.user,
        etcdutl=etcd_tools.FALLBACK.path(),
    )


def initial_cluster(members: Mapping[str, MemberSetup]) -> str:
    """Return etcd's `--initial-cluster` for these members."""
    return ",".join(f"{member.name}={url}" for member in members.values() for url in member.peer_urls.split(","))
