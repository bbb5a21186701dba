"""The watchdog: a script on every host that kills a hung daemon, which systemd then restarts.

Only the kubelet supports systemd's own watchdog. That cannot tell a hung process from a starved one, so its timeout is
too long to keep a node Ready, and the script watches the kubelet as well.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from math import ceil
from pathlib import PurePosixPath
from types import MappingProxyType

from kbootstrap.checks import endpoints
from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.endpoint import edge, keepalived, nginx
from kbootstrap.components.node import containerd, kubelet
from kbootstrap.components.service import NODE_OOM_SCORE, STRICT_SANDBOX, Service
from kbootstrap.facts.curl import CURL
from kbootstrap.facts.system.hangs import HungUnits
from kbootstrap.model.cluster import Cluster, Host, has_application_proxy, has_proxy, holds_vip
from kbootstrap.model.reference import ports
from kbootstrap.pki import paths
from kbootstrap.render.renderer import render
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step

UNIT = "kube-watchdog.service"
SCRIPT = LIBEXEC / "kube-watchdog"
DIRECTORY = PurePosixPath("/run/kube-watchdog")
"""Has a file for each unit that does not respond."""

WATCHED: Mapping[str, str] = MappingProxyType(
    {
        "etcd": etcd.UNIT,
        "apiserver": kube_apiserver.UNIT,
        "kubelet": kubelet.UNIT,
        "containerd": containerd.UNIT,
        "nginx": nginx.UNIT,
        "keepalived": keepalived.UNIT,
    }
)
HANGS = HungUnits((*WATCHED.values(), edge.UNIT), UNIT, DIRECTORY)


@dataclass(frozen=True, slots=True)
class WatchdogScript:
    """Template variables of the watchdog. `round_seconds` and `timeout` are in seconds, other durations in rounds."""

    round_seconds: float
    timeout: float
    frozen: int = 3
    """Short enough for a kubelet or its proxy to be back within the node's grace period."""
    unresponsive: int = 30
    without_quorum: int = 60
    """The additional wait of an etcd member if no other one is healthy: a common cause may pass by itself."""
    probe_interval: int = 15
    lookup_interval: int = 4
    directory: PurePosixPath = DIRECTORY
    curl: str = CURL
    etcd_unit: str = etcd.UNIT
    etcd_members: PurePosixPath = etcd.INITIAL_CLUSTER
    etcd_port: int = etcd.CLIENT_PORT
    etcd_ca: PurePosixPath = paths.ETCD_CA_CERTIFICATE
    etcd_client: PurePosixPath = etcd.HEALTH_CLIENT
    with_workers: tuple[str, ...] = (nginx.UNIT, edge.UNIT, keepalived.UNIT)


def watchdog(ctx: HostContext) -> list[Step]:
    """Install the watchdog. The daemons that it watches need no restart for that."""
    service = Service(
        description="Watchdog for the cluster's daemons",
        documentation=f"file:{SCRIPT}",
        command=(str(SCRIPT), str(ctx.host.address), *_targets(ctx.cluster, ctx.host)),
        limit_nofile=1024,
        stop_seconds=5,
        oom_score=NODE_OOM_SCORE,
        options={"RuntimeDirectory": DIRECTORY.name, **STRICT_SANDBOX, "CapabilityBoundingSet": "CAP_KILL"},
    )
    return [File(SCRIPT, render("watchdog/watchdog.sh.j2", _script(ctx.cluster)), 0o755), *service.steps(UNIT, SCRIPT)]


def restart_seconds(cluster: Cluster, unit: str) -> int:
    """The longest time from freezing one daemon of a healthy cluster until systemd starts it again."""
    script = _script(cluster)
    rounds = script.lookup_interval + script.frozen + 3  # the first sample, the kill, and RestartSec
    if unit != etcd.UNIT:
        return ceil(rounds * script.round_seconds)
    rounds += script.without_quorum if len(cluster.etcd_members) < 3 else 0
    return ceil(rounds * script.round_seconds + 2 * script.timeout)  # the first query may meet an election


def _script(cluster: Cluster) -> WatchdogScript:
    scale = cluster.settings.timeouts.of_daemons
    return WatchdogScript(round_seconds=scale, timeout=5 * scale)


def _targets(cluster: Cluster, host: Host) -> list[str]:
    """`UNIT=ENDPOINT` for the host's daemons. No endpoint needs another daemon, or a quorum, to respond."""
    apiserver = f"https://{host.address}:{cluster.apiserver_port}/livez?exclude=etcd"
    targets = (
        (host.is_etcd, etcd.UNIT, f"http://127.0.0.1:{ports.ETCD_METRICS}/health?serializable=true"),
        (host.is_control_plane, kube_apiserver.UNIT, apiserver),
        (host.is_node, kubelet.UNIT, endpoints.KUBELET),
        (host.is_node, containerd.UNIT, containerd.SOCKET),
        (has_proxy(cluster, host), nginx.UNIT, f"http://127.0.0.1:{ports.PROXY_HEALTH}/"),
        (has_application_proxy(cluster, host), edge.UNIT, f"http://127.0.0.1:{ports.EDGE_HEALTH}/"),
        (holds_vip(cluster, host), keepalived.UNIT, ""),
    )
    return [f"{unit}={endpoint}" for runs, unit, endpoint in targets if runs]
