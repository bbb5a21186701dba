"""The watchdog: a job of the agent on every host that kills a hung daemon, which systemd then restarts.

Only the kubelet supports systemd's own watchdog. That cannot tell a hung process from a starved one, so its timeout is
too long to keep a node Ready, and the agent watches the kubelet as well.
"""

from collections.abc import Mapping
from math import ceil
from pathlib import PurePosixPath

from kbootstrap.agent.watchdog import rules
from kbootstrap.agent.watchdog.config import Config
from kbootstrap.checks import endpoints
from kbootstrap.components.agent import Job
from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.certificates import key_pair
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import authorization, etcd, kube_apiserver
from kbootstrap.components.endpoint import edge, fitness, health, keepalived, nginx
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.node import containerd, kubelet
from kbootstrap.components.registry import registry
from kbootstrap.model.cluster import Cluster, Host, has_application_proxy, has_proxy, has_registry, holds_vip
from kbootstrap.model.reference import ports
from kbootstrap.pki import paths
from kbootstrap.steps.file import Absent
from kbootstrap.steps.step import Step

UNIT = "kube-watchdog.service"
JOB = Job("watchdog", CONFIG_DIR / "kube-watchdog.json")
DIRECTORY = PurePosixPath("/run/kube-watchdog")
"""Has a file for each unit that does not respond."""
_FORMER_SCRIPT = LIBEXEC / "kube-watchdog"

WATCHED: Mapping[str, str] = frozendict(
    {
        "etcd": etcd.UNIT,
        "apiserver": kube_apiserver.UNIT,
        "kubelet": kubelet.UNIT,
        "containerd": containerd.UNIT,
        "nginx": nginx.UNIT,
        "keepalived": keepalived.UNIT,
    }
)
"""The units that have a drill, by its name."""
AGENT_UNITS = (health.UNIT, health.NODE_UNIT, fitness.UNIT, UNIT)
"""systemd watches these itself."""


def watchdog(ctx: HostContext) -> list[Step]:
    """Install the watchdog. The daemons that it watches need no restart for that."""
    options = {"RuntimeDirectory": DIRECTORY.name, "CapabilityBoundingSet": "CAP_KILL"}
    service = JOB.service(ctx.cluster, "Watchdog for the cluster's daemons", options)
    return [*JOB.install(config_of(ctx.cluster, ctx.host)), *service.steps(UNIT, JOB.config), Absent(_FORMER_SCRIPT)]


def restart_seconds(cluster: Cluster, unit: str) -> int:
    """The longest time from freezing one daemon of a healthy cluster until systemd starts it again."""
    rounds = rules.LOOKUP_INTERVAL + rules.FROZEN + 3  # the first sample, the kill, and RestartSec
    if unit == etcd.UNIT:
        rounds += 2 * rules.TIMEOUT  # the first query may meet an election
        rounds += rules.WITHOUT_QUORUM if len(cluster.etcd_members) < 3 else 0
    return ceil(rounds * cluster.settings.timeouts.of_daemons)


def config_of(cluster: Cluster, host: Host) -> Config:
    """Return the configuration of a host's watchdog."""
    peers = cluster.control_planes if host.is_control_plane else ()
    return Config(
        directory=str(DIRECTORY),
        units=_endpoints(cluster, host),
        with_workers=(nginx.UNIT, edge.UNIT, authorization.UNIT, registry.NGINX_UNIT, keepalived.UNIT),
        on_timer=(keepalived.UNIT,),
        apiserver_unit=kube_apiserver.UNIT,
        apiserver_peers=[_livez(cluster, peer) for peer in peers if peer != host],
        etcd_unit=etcd.UNIT,
        etcd_members=str(etcd.INITIAL_CLUSTER),
        etcd_port=etcd.CLIENT_PORT,
        etcd_ca=str(paths.ETCD_CA_CERTIFICATE),
        etcd_client=tuple(map(str, key_pair(etcd.HEALTH_CLIENT))),
        address=str(host.address),
        scale=cluster.settings.timeouts.of_daemons,
    )


def _endpoints(cluster: Cluster, host: Host) -> dict[str, str]:
    """The health endpoints of a host's daemons. None needs another daemon, or a quorum, to respond.

    An nginx that expects TLS rejects plain HTTP by itself.
    """
    daemons = (
        (host.is_etcd, etcd.UNIT, f"http://127.0.0.1:{ports.ETCD_METRICS}/health?serializable=true"),
        (host.is_control_plane, kube_apiserver.UNIT, _livez(cluster, host)),
        (host.is_control_plane, authorization.UNIT, f"http://127.0.0.1:{ports.KUBECONFIG_WEBHOOK}"),
        (host.is_node, kubelet.UNIT, endpoints.KUBELET),
        (host.is_node, containerd.UNIT, f"unix://{containerd.SOCKET}"),
        (has_proxy(cluster, host), nginx.UNIT, f"greeting://127.0.0.1:{ports.PROXY_HEALTH}"),
        (has_application_proxy(cluster, host), edge.UNIT, f"greeting://127.0.0.1:{ports.EDGE_HEALTH}"),
        (has_registry(cluster, host), registry.NGINX_UNIT, f"http://{host.address}:{cluster.settings.registry.port}"),
        (holds_vip(cluster, host), keepalived.UNIT, ""),
    )
    return {unit: url for runs, unit, url in daemons if runs}


def _livez(cluster: Cluster, host: Host) -> str:
    return f"https://{host.address}:{cluster.apiserver_port}/livez?exclude=etcd"
