"""An Nginx stream proxy that balances connections across all apiservers, with its own unit and configuration.

The distribution's nginx.service is left unmodified, but does not run.

The data path does not depend on the agent: nginx starts without Python.
"""

from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.components.context import HostContext
from kbootstrap.components.endpoint import fitness
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import NETWORK_SANDBOX, NGINX, Service, unit_path
from kbootstrap.model.cluster import Cluster, Host, has_proxy
from kbootstrap.model.reference import ports
from kbootstrap.render.renderer import render
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit
from kbootstrap.urls import url_host

UNIT = "kube-endpoint-nginx.service"
CONFIG = CONFIG_DIR / "nginx.conf"
RUNTIME = PurePosixPath("/run/kube-endpoint-nginx")

MAX_CONNECTIONS = 8192
"""Connections per worker. Each client uses two, which allows 4096 clients: enough for a thousand nodes."""


@dataclass(frozen=True, slots=True)
class NginxConfig:
    """The API proxy's configuration. Durations are in nginx syntax.

    An apiserver that does not accept a connection within 1 s is skipped. Watches and `logs -f` may be idle for hours;
    TCP keepalive detects dead peers within a minute.
    """

    listen: tuple[str, ...]
    alive: str
    open_files: int
    connections: int
    module: str
    user: str
    registry: RegistryProxy | None = None
    workers: int = 2
    runtime: PurePosixPath = RUNTIME
    list: PurePosixPath = endpoint.UPSTREAM_LIST
    connect_timeout: str = "1s"
    idle_timeout: str = "24h"
    keepalive: str = "30s:10s:3"
    shutdown_timeout: str = "10m"
    """How long connections that use the old configuration may stay open after a reload."""


@dataclass(frozen=True, slots=True)
class RegistryProxy:
    """Proxy settings for the image registry.

    All connections go to the same host while it accepts them: a push is many requests, and replication to the other
    hosts lags slightly.
    """

    listen: tuple[str, ...]
    servers: tuple[str, ...]
    max_fails: int = 1
    fail_timeout: str = "10s"
    idle_timeout: str = "15m"


def nginx(ctx: HostContext) -> list[Step]:
    """Install the API proxy and its health checker, on hosts that have a proxy.

    Healthy when `curl --cacert /etc/kubernetes/pki/ca.crt https://127.0.0.1:6443/readyz` returns ok.
    """
    if not has_proxy(ctx.cluster, ctx.host):
        return []
    settings = ctx.cluster.settings
    limit = settings.systemd.limit_nofile
    config = NginxConfig(
        listen=listen_addresses(ctx.cluster, ctx.host),
        alive=f"127.0.0.1:{ports.PROXY_HEALTH}",
        registry=_registry_proxy(ctx.cluster, ctx.host),
        open_files=limit,
        connections=min(MAX_CONNECTIONS, limit // 2),
        module=ctx.distro.nginx_stream_module,
        user=ctx.distro.nginx_user,
    )
    command = (NGINX, "-c", str(CONFIG))
    test = f"{' '.join(command)} -t -q"
    with_agent = f"{test} && {endpoint.SCRIPT} reload"
    without_agent = f"{endpoint.WRITE_FULL_LIST} && {test} && kill -HUP $$MAINPID"
    service = Service(
        description="Proxy to the Kubernetes API servers",
        documentation="https://nginx.org/en/docs/stream/ngx_stream_core_module.html",
        command=(*command, "-g", "daemon off;"),
        limit_nofile=limit,
        before_start=(f'/bin/sh -c "{endpoint.WRITE_FULL_LIST}"', test),
        reload=(f'/bin/sh -c "if {endpoint.SCRIPT} list; then {with_agent}; else {without_agent}; fi"',),
        stop_seconds=5,
        options={"RuntimeDirectory": RUNTIME.name, "KillSignal": "SIGQUIT", "KillMode": "mixed", **NETWORK_SANDBOX},
    )
    servers = endpoint.servers(ctx.cluster)
    return [
        # The unit comes before the configuration: after a reboot between the two, the old configuration needs no list.
        *endpoint.command(ctx, RUNTIME / "nginx.pid"),
        servers,
        fitness.tracked(service, fitness.PROXY_RUNNING).file(UNIT),
        File(CONFIG, render("nginx/nginx.conf.j2", config)),
        Unit(UNIT, (unit_path(UNIT), CONFIG, servers.path), on_change="reload"),
        *endpoint.watch(ctx),
    ]


def _registry_proxy(cluster: Cluster, host: Host) -> RegistryProxy | None:
    """Nginx's proxy settings for the image registry, if enabled. Omits the VIPs with LVS, which serves only the API."""
    if not cluster.settings.registry.on:
        return None
    port = cluster.settings.registry.port
    vips = cluster.api_vips if host in cluster.vip_hosts and cluster.lvs is None else ()
    return RegistryProxy(listen=(f"127.0.0.1:{port}", *(f"{vip}:{port}" for vip in vips)), servers=cluster.registries)


def listen_addresses(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """The proxy's listen addresses: loopback, and any VIPs that the host may hold, even while another host holds them.

    Behind LVS, also the host's own address, where directors send health checks and, with NAT, connections.
    """
    endpoint, lvs = cluster.settings.endpoint, cluster.lvs
    has_vips = host in cluster.vip_hosts if lvs is None else lvs.method != "nat"
    vips = (f"{url_host(vip)}:{endpoint.port}" for vip in cluster.with_vips6(cluster.api_vips)) if has_vips else ()
    own = (f"{host.address}:{ports.PROXY_FOR_DIRECTORS}",) if lvs is not None else ()
    return (f"127.0.0.1:{endpoint.port}", *vips, *own)
