"""`kube-endpoint`: selects the apiservers that a host's proxy uses, based on health checks and planned maintenance."""

from dataclasses import dataclass
from math import ceil
from pathlib import PurePosixPath

from kbootstrap.agent.endpoint.config import LIST, SERVED, Config
from kbootstrap.components.agent import Job
from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.context import HostContext
from kbootstrap.components.failover import steers
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import Service, unit_path
from kbootstrap.model.cluster import Cluster, has_proxy
from kbootstrap.pki import paths
from kbootstrap.render.renderer import render
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit

UNIT = "kube-endpoint-watch.service"
SCRIPT = LIBEXEC / "kube-endpoint"
JOB = Job("endpoint", CONFIG_DIR / "kube-endpoint.json")
SERVERS = CONFIG_DIR / "nginx-apiservers.conf"
"""The nginx upstream list when all apiservers are healthy."""
DIRECTORY = PurePosixPath("/run/kube-endpoint")
"""Health state, marker files and the current upstream list. Cleared by a reboot."""
UPSTREAM_LIST = DIRECTORY / LIST
WRITE_FULL_LIST = f"mkdir -p {DIRECTORY} && cp {SERVERS} {UPSTREAM_LIST} && cp {SERVERS} {DIRECTORY / SERVED}"
"""Shell that gives nginx all apiservers. It needs no Python."""

NODE_UNIT = "kube-service-watch.service"
"""The watcher of a node without a proxy. It has its own files, as both exist while the endpoint's mode changes."""
NODE_DIRECTORY = PurePosixPath("/run/kube-service")
_NODE_SCRIPT = LIBEXEC / "kube-service"
_NODE_SERVERS = CONFIG_DIR / "service-apiservers.conf"
_NODE_JOB = Job("endpoint", CONFIG_DIR / "kube-service.json")

MAX_CHECKS_PER_SECOND = 30
"""Health checks per second that one apiserver gets from all proxies together: 3% of a core (1 ms per handshake and
response). Up to 30 proxies check every second, 300 every ten. The rate may triple for the two rounds in which an
apiserver is removed or restored."""


@dataclass(frozen=True, slots=True)
class Servers:
    """Template variables of nginx's upstream list of all apiservers. Durations are in nginx syntax.

    The passive checks apply until `kube-endpoint watch` reacts, or if it is not running: after a failed connection, an
    apiserver is skipped for 2 s and then tried with one connection. (Measured: with `max_fails=0`, a third of all
    connections wait for a host without power; with 10 s, a starting apiserver is skipped for that long.)
    """

    servers: tuple[str, ...]
    list: PurePosixPath = UPSTREAM_LIST
    max_fails: int = 1
    fail_timeout: str = "2s"


def command(ctx: HostContext, pidfile: PurePosixPath) -> list[Step]:
    """Install `kube-endpoint` for the nginx with this PID file."""
    config = _config(ctx, SERVERS, DIRECTORY)._replace(pidfile=str(pidfile), user=ctx.distro.nginx_user)
    return [*JOB.install(config), JOB.script(SCRIPT)]


def _config(ctx: HostContext, servers: PurePosixPath, directory: PurePosixPath) -> Config:
    scale = ctx.cluster.settings.timeouts.of_daemons
    return Config(str(servers), str(directory), str(paths.CA_CERTIFICATE), services=_services(ctx), scale=scale)


def _services(ctx: HostContext) -> tuple[str, ...]:
    is_wanted = ctx.fast_failover and ctx.host.is_node and steers(ctx.cluster)
    return tuple(map(str, ctx.cluster.service_addresses)) if is_wanted else ()


def servers(cluster: Cluster, path: PurePosixPath = SERVERS) -> File:
    """Write the file that lists all apiservers, for nginx and for the `kube-endpoint` health checker."""
    port = cluster.apiserver_port
    addresses = tuple(f"{host.address}:{port}" for host in cluster.control_planes)
    return File(path, render("nginx/servers.conf.j2", Servers(addresses)))


def watch(ctx: HostContext) -> list[Step]:
    """Install the unit that health-checks the apiservers. It needs the files of `command` and `servers`.

    Healthy when `/opt/kbootstrap/libexec/kube-endpoint show` has a line with `in` for every apiserver.
    """
    return _watcher(ctx.cluster, JOB, interval(ctx.cluster), "the proxy to them").steps(UNIT, JOB.config, SERVERS)


def node_watch(ctx: HostContext) -> list[Step]:
    """With the fast timing, health-check the apiservers for the `kubernetes` Service on a node without a proxy.

    Healthy when `/opt/kbootstrap/libexec/kube-service show` has a line with `in` for every apiserver.
    """
    if has_proxy(ctx.cluster, ctx.host) or not _services(ctx):
        return [RetiredUnit(unit_path(NODE_UNIT), (_NODE_SCRIPT, _NODE_JOB.config, _NODE_SERVERS, NODE_DIRECTORY))]
    service = _watcher(ctx.cluster, _NODE_JOB, node_interval(ctx.cluster), "their Service")
    return [
        *_NODE_JOB.install(_config(ctx, _NODE_SERVERS, NODE_DIRECTORY)),
        _NODE_JOB.script(_NODE_SCRIPT),
        servers(ctx.cluster, _NODE_SERVERS),
        *service.steps(NODE_UNIT, _NODE_JOB.config, _NODE_SERVERS),
    ]


def _watcher(cluster: Cluster, job: Job, seconds: int, purpose: str) -> Service:
    # It closes connections (sock_diag(7)) and writes to /run, which `strict` forbids.
    options = {"CapabilityBoundingSet": "CAP_NET_ADMIN", "ProtectSystem": "full"}
    return job.service(cluster, f"Health of the Kubernetes API servers, for {purpose}", options, "watch", str(seconds))


def node_interval(cluster: Cluster) -> int:
    """Seconds between the apiserver health checks of a node without a proxy."""
    return ceil(len(cluster.nodes) / MAX_CHECKS_PER_SECOND)


def interval(cluster: Cluster) -> int:
    """Seconds between a proxy's apiserver health checks. Rounded up, so a new worker rarely reconfigures the others."""
    proxies = sum(has_proxy(cluster, host) for host in cluster.hosts)
    return max(1, ceil(proxies / MAX_CHECKS_PER_SECOND))
