"""`kube-endpoint`: selects the apiservers that a host's proxy uses, based on health checks and planned maintenance."""

from dataclasses import dataclass
from math import ceil
from pathlib import PurePosixPath

from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.context import HostContext
from kbootstrap.components.failover import steers
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import NODE_OOM_SCORE, STRICT_SANDBOX, Service, unit_path
from kbootstrap.model.cluster import Cluster, has_proxy
from kbootstrap.pki import paths
from kbootstrap.render.renderer import render
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit

UNIT = "kube-endpoint-watch.service"
SCRIPT = LIBEXEC / "kube-endpoint"
SERVERS = CONFIG_DIR / "nginx-apiservers.conf"
"""The nginx upstream list when all apiservers are healthy."""
DIRECTORY = PurePosixPath("/run/kube-endpoint")
"""Health state, marker files and the current upstream list. Created by the script, and cleared by a reboot."""
UPSTREAM_LIST = DIRECTORY / "apiservers.conf"

NODE_UNIT = "kube-service-watch.service"
"""The watcher of a node without a proxy. It has its own files, as both exist while the endpoint's mode changes."""
NODE_DIRECTORY = PurePosixPath("/run/kube-service")
_NODE_SCRIPT = LIBEXEC / "kube-service"
_NODE_SERVERS = CONFIG_DIR / "service-apiservers.conf"
TABLE = "kbootstrap-api-service"
"""The nftables table that routes the `kubernetes` Service. It exists only while an apiserver is excluded."""

MAX_CHECKS_PER_SECOND = 30
"""Health checks per second that one apiserver gets from all proxies together: 3% of a core (1 ms per handshake and
response). Up to 30 proxies check every second, 300 every ten. The rate may triple for the two rounds in which an
apiserver is removed or restored."""


@dataclass(frozen=True, slots=True)
class EndpointScript:
    """Template variables of `kube-endpoint`, the script that removes unhealthy apiservers from nginx's upstream list.

    Times are in 1/100 s, except the two `check_timeout` fields, which are in seconds.

    On `check_timeout`: of 900 checks on a machine with seven runnable processes per core, 99% took less than 0.12 s and
    one took 0.4 s; with twenty processes, 0.7 s was too short.

    An apiserver is removed after two timeouts (the second check follows at once) while another one responds, so a host
    that loses power is removed within 3.3 s. One success in between does not reset the count, but two do: etcd on a
    full disk restarts every two seconds, and its apiserver is briefly ready. If the host does not even accept new
    connections, its open ones are closed; otherwise clients hang until their own timeout, and idle watches never
    notice.

    If an apiserver is unready for longer than `unready_limit` while another is healthy, and reports so within
    `final_check_timeout`, its connections are closed too. Kubelets keep a connection as long as TCP works: with one
    etcd member on a full disk, three of five nodes were not Ready. A killed member is back sooner than `unready_limit`.
    (/readyz makes two etcd checks of kube_apiserver.ETCD_CHECK_TIMEOUT_MS, 1.5 s, each.) An apiserver that is shutting
    down closes its connections itself.

    An apiserver that reports unready is removed within 1.3 s if another is ready. (It reports the loss of its etcd
    member within 2.3 s; see kube_apiserver.ETCD_CHECK_TIMEOUT_MS.)

    Every reload leaves two old workers running while they have connections. A flapping apiserver must therefore stay
    healthy for longer each time, up to 48 s, which limits old workers to a dozen per server.
    """

    nginx: tuple[str, ...]
    pidfile: PurePosixPath
    user: str
    servers: PurePosixPath = SERVERS
    directory: PurePosixPath = DIRECTORY
    list: PurePosixPath = UPSTREAM_LIST
    ca: PurePosixPath = paths.CA_CERTIFICATE
    services: tuple[str, ...] = ()
    """The addresses of the `kubernetes` Service, if the script routes it too."""
    table: str = TABLE
    check_timeout: int = 1
    final_check_timeout: int = 4
    keep_alive_timeout: int = 10
    keep_alive_rounds: int = 10
    failures: int = 2
    reset_after: int = 2
    successes: int = 3
    max_successes: int = 48
    flap_window: int = 60_00
    failing_interval: int = 30
    recovery_interval: int = 1_00
    unready_limit: int = 5_00
    close_batch: int = 100
    """The kernel also accepts a thousand, but not four thousand."""
    retry_interval: int = 25
    reload_timeout: int = 10_00
    reload_backoff: int = 10_00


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


def script_file(ctx: HostContext, nginx: tuple[str, ...], pidfile: PurePosixPath, user: str) -> File:
    """Write the `kube-endpoint` apiserver health-check script, for an nginx that is run with the command `nginx`."""
    return _script(SCRIPT, EndpointScript(nginx, pidfile, user, services=_services(ctx)))


def _script(path: PurePosixPath, variables: EndpointScript) -> File:
    return File(path, render("nginx/kube-endpoint.sh.j2", variables), 0o755)


def _services(ctx: HostContext) -> tuple[str, ...]:
    is_wanted = ctx.fast_failover and ctx.host.is_node and steers(ctx.cluster)
    return tuple(map(str, ctx.cluster.service_addresses)) if is_wanted else ()


def servers(cluster: Cluster, path: PurePosixPath = SERVERS) -> File:
    """Write the file that lists all apiservers, for nginx and for the `kube-endpoint` health checker."""
    port = cluster.apiserver_port
    addresses = tuple(f"{host.address}:{port}" for host in cluster.control_planes)
    return File(path, render("nginx/servers.conf.j2", Servers(addresses)))


def watch(ctx: HostContext) -> list[Step]:
    """Install the unit that health-checks the apiservers. It needs the files of `script_file` and `servers`.

    Healthy when `/opt/kbootstrap/libexec/kube-endpoint show` has a line with `in` for every apiserver.
    """
    return _watcher(SCRIPT, interval(ctx.cluster), "the proxy to them").steps(UNIT, SCRIPT, SERVERS)


def node_watch(ctx: HostContext) -> list[Step]:
    """With the fast timing, health-check the apiservers for the `kubernetes` Service on a node without a proxy.

    Healthy when `/opt/kbootstrap/libexec/kube-service show` has a line with `in` for every apiserver.
    """
    if has_proxy(ctx.cluster, ctx.host) or not (services := _services(ctx)):
        return [RetiredUnit(unit_path(NODE_UNIT), (_NODE_SCRIPT, _NODE_SERVERS, NODE_DIRECTORY))]
    unused = NODE_DIRECTORY / "unused"
    service = _watcher(_NODE_SCRIPT, node_interval(ctx.cluster), "their Service")
    return [
        _script(_NODE_SCRIPT, EndpointScript((), unused, "", _NODE_SERVERS, NODE_DIRECTORY, unused, services=services)),
        servers(ctx.cluster, _NODE_SERVERS),
        *service.steps(NODE_UNIT, _NODE_SCRIPT, _NODE_SERVERS),
    ]


def _watcher(script: PurePosixPath, seconds: int, purpose: str) -> Service:
    return Service(
        description=f"Health of the Kubernetes API servers, for {purpose}",
        documentation="https://kubernetes.io/docs/reference/using-api/health-checks/",
        command=(str(script), "watch", str(seconds)),
        limit_nofile=1024,
        stop_seconds=5,
        oom_score=NODE_OOM_SCORE,
        # Higher priority: on a busy host, a slow watcher would find all apiservers slow. It closes connections
        # (sock_diag(7)) and writes to /run, which `strict` forbids.
        options={"Nice": "-5", **STRICT_SANDBOX, "CapabilityBoundingSet": "CAP_NET_ADMIN", "ProtectSystem": "full"},
    )


def node_interval(cluster: Cluster) -> int:
    """Seconds between the apiserver health checks of a node without a proxy."""
    return ceil(len(cluster.nodes) / MAX_CHECKS_PER_SECOND)


def interval(cluster: Cluster) -> int:
    """Seconds between a proxy's apiserver health checks. Rounded up, so a new worker rarely reconfigures the others."""
    proxies = sum(has_proxy(cluster, host) for host in cluster.hosts)
    return max(1, ceil(proxies / MAX_CHECKS_PER_SECOND))
