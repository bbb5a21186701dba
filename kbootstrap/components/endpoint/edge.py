"""An Nginx at the virtual IPs that makes applications reachable from outside, each name with its own certificate.

It is another one than the proxy to the API, so that neither is reloaded for the other's sake.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path, PurePosixPath

from kbootstrap.components.endpoint.nginx import http_service
from kbootstrap.components.host.packages import NGINX_USER, has_edge
from kbootstrap.components.service import unit_path
from kbootstrap.components.site import Site
from kbootstrap.facts.certificates import APPLICATIONS_FOLDER
from kbootstrap.model.applications import HTTP_PORT, HTTPS_PORT, Application
from kbootstrap.model.cluster import Cluster
from kbootstrap.render.renderer import render
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import REPLACED, Step
from kbootstrap.steps.unit import Unit, UnitAbsent

UNIT = "kube-edge-nginx.service"
FOLDER = PurePosixPath(APPLICATIONS_FOLDER)
CONFIG = FOLDER / "nginx.conf"
RUNTIME = PurePosixPath("/run/kube-edge-nginx")
LOGS = PurePosixPath("/var/log/kube-edge")
LOG = LOGS / "access.log"
ROTATION = PurePosixPath("/etc/logrotate.d/kube-edge")
ALIVE_PORT = 6446
"""On loopback: says ok as long as nginx accepts connections."""

MAX_CONNECTIONS = 8192
"""Per worker, two for each client."""

CIPHERS = (
    "ECDHE-ECDSA-AES128-GCM-SHA256",
    "ECDHE-RSA-AES128-GCM-SHA256",
    "ECDHE-ECDSA-AES256-GCM-SHA384",
    "ECDHE-RSA-AES256-GCM-SHA384",
    "ECDHE-ECDSA-CHACHA20-POLY1305",
    "ECDHE-RSA-CHACHA20-POLY1305",
)
"""For TLS 1.2: Mozilla's "intermediate", without finite-field Diffie-Hellman, which would need parameters."""

HEADERS: Mapping[str, Mapping[str, str]] = {
    "http": {"X-Content-Type-Options": "nosniff"},
    "https": {"Strict-Transport-Security": "max-age=63072000", "X-Content-Type-Options": "nosniff"},
}
"""Of answers, by protocol, unless the inventory says otherwise. Two years: Mozilla's guidelines."""


@dataclass(frozen=True, slots=True)
class Served:
    """An application, as nginx has it."""

    name: str
    upstream: str
    protocol: str
    port: int | None
    servers: tuple[str, ...]
    plain_servers: tuple[str, ...]
    """Of the ingress controller that TLS goes on to: it answers ACME servers, at port 80."""
    backend: str
    server_names: tuple[str, ...]
    certificate: PurePosixPath
    key: PurePosixPath
    redirect: bool
    websockets: bool
    body_size: str
    timeout: int
    allowed_sources: tuple[IPv4Network, ...]
    headers: tuple[tuple[str, str], ...]
    acme_solver: str | None


@dataclass(frozen=True, slots=True)
class EdgeConfig:
    """The proxy. Times as nginx writes them.

    Where TLS of some names goes on unopened, all of port 443 is sorted by the name that a client asks for, and reaches
    what serves it through a socket. The PROXY protocol names the client there.

    A node that accepts no connection in time is passed over, the request goes to the next one, and for 10 s nobody is
    sent there. Nginx counts a slow answer of the application like that, too. So a request goes to the next node only
    until its own time is up, and when all nodes are out by this count, all of them are asked again.
    """

    vips: tuple[IPv4Address, ...]
    applications: tuple[Served, ...]
    alive: str
    open_files: int
    connections: int
    module: str = "modules/ngx_stream_module.so"
    user: str = NGINX_USER
    runtime: PurePosixPath = RUNTIME
    log: PurePosixPath = LOG
    ciphers: tuple[str, ...] = CIPHERS
    http_port: int = HTTP_PORT
    https_port: int = HTTPS_PORT
    name_bytes: int = 512
    """For the longest name, 253 characters, and what nginx keeps with it; a power of two."""
    connect_timeout: str = "900ms"
    """Less than any application's timeout, or a request could not go to the next node."""
    max_fails: int = 1
    fail_timeout: str = "10s"
    keepalive: str = "30s:10s:3"
    sorted_timeout: int = 0
    """Seconds of silence after which sorted connections are given up: later than by any application."""
    shutdown_timeout: str = "10m"
    """After a reload: how long connections through the old configuration may stay."""


@dataclass(frozen=True, slots=True)
class _Rotation:
    user: str = NGINX_USER
    log: PurePosixPath = LOG
    pidfile: PurePosixPath = RUNTIME / "nginx.pid"
    most: str = "100M"
    kept: int = 14


def edge(site: Site) -> list[Step]:
    """What makes the applications reachable; nothing on hosts that are no load balancers, or without applications.

    Healthy when `curl --resolve NAME:443:VIP https://NAME/` gets the application's answer.
    """
    if not has_edge(site.cluster, site.host):
        return [UnitAbsent(UNIT), _no_others(())] if site.host.is_load_balancer else []
    limit = site.cluster.settings.systemd.limit_nofile
    applications = site.cluster.settings.applications
    config = EdgeConfig(
        vips=site.cluster.vips,
        applications=tuple(_served(site.cluster, name, one) for name, one in applications.items()),
        alive=f"127.0.0.1:{ALIVE_PORT}",
        open_files=limit,
        connections=min(MAX_CONNECTIONS, limit // 2),
        sorted_timeout=2 * max(one.timeout_seconds for one in applications.values()),
    )
    service = http_service("What clients outside reach of the cluster's applications", CONFIG, RUNTIME, limit)
    certificates = [file for name, one in applications.items() for file in _certificate(name, one, site.files)]
    return [
        Directory(FOLDER),
        Directory(LOGS, group="adm"),
        _log(),
        *certificates,
        _no_others(tuple(file.path for file in certificates)),
        File(CONFIG, render("edge/nginx.conf.j2", config)),
        File(ROTATION, render("edge/logrotate.j2", _Rotation())),
        service.file(UNIT),
        Unit(UNIT, (unit_path(UNIT), CONFIG, *(file.path for file in certificates)), on_change="reload"),
    ]


def _served(cluster: Cluster, name: str, application: Application) -> Served:
    behind = cluster.ingress_controllers[application.ingress] if application.ingress else None
    passed = application.protocol == "tls"
    port = application.node_port if behind is None else behind.takes_tls if passed else behind.node_port
    plain = behind.node_port if behind is not None and passed and behind.protocol == "http" else None
    nodes = [host for host in cluster.nodes if host.is_worker] or cluster.nodes
    return Served(
        name=name,
        upstream=f"app_{name.replace('-', '_')}",
        protocol=application.protocol,
        port=application.port,
        servers=tuple(f"{node.address}:{port}" for node in nodes),
        plain_servers=tuple(f"{node.address}:{plain}" for node in nodes if plain),
        backend=application.backend if behind is None else behind.protocol,
        server_names=tuple(map(_server_name, application.server_names)),
        certificate=_path(name, "crt"),
        key=_path(name, "key"),
        redirect=application.redirect,
        websockets=application.websockets,
        body_size=application.body_size,
        timeout=application.timeout_seconds,
        allowed_sources=application.allowed_sources,
        headers=tuple(
            (header, value)
            for header, value in {**HEADERS.get(application.protocol, {}), **application.headers}.items()
            if value
        ),
        acme_solver=application.acme_solver,
    )


def _server_name(name: str) -> str:
    """A name as nginx has it, for which a `*` stands for any number of labels. A certificate's stands for one."""
    domain = name.removeprefix("*")
    return name if domain == name else f"~^[^.]+{domain.replace('.', '[.]')}$"


def _certificate(name: str, application: Application, files: Mapping[Path, bytes]) -> Iterator[File]:
    """Those of the files on the control machine; a renewed one is a change like any other."""
    if application.certificate is not None and application.key is not None:
        yield File(_path(name, "crt"), files[application.certificate])
        yield File(_path(name, "key"), files[application.key], 0o600, secret=True)


def _log() -> Step:
    """The access log, for its readers alone. Nginx's workers open it anew after each rotation, as their own user, who
    must reach it; nginx itself would make it for everybody to read."""
    return Command(
        f"let nginx and the group adm use {LOG}",
        f"touch {LOG}\nchown {NGINX_USER}:adm {LOG}\nchmod 0640 {LOG}",
        unless=f'[ "$(stat --format=%U:%G:%a {LOG} 2>/dev/null)" = {NGINX_USER}:adm:640 ]',
    )


def _no_others(paths: tuple[PurePosixPath, ...]) -> Step:
    """Keys of applications that are gone do not stay behind, nor do their earlier versions."""
    kept = "".join(f" ! -name {path.name} ! -name '{path.name}.[0-9]*Z.*'" for path in paths)
    found = f"find {FOLDER} -type f \\( -name '*.crt' -o -name '*.key' -o -path '*/{REPLACED}/*' \\){kept}"
    unless = f'[ ! -d {FOLDER} ] || [ -z "$({found})" ]'
    return Command("remove certificates that no application has", f"{found} -delete", unless=unless)


def _path(name: str, suffix: str) -> PurePosixPath:
    return FOLDER / f"{name}.{suffix}"
