"""The edge proxy: an Nginx on the virtual IPs that exposes applications, each hostname with its own certificate.

It is separate from the API proxy, so that a change to one does not reload the other.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path, PurePosixPath

from kbootstrap.components.context import HostContext
from kbootstrap.components.endpoint import fitness
from kbootstrap.components.service import http_service, unit_path
from kbootstrap.errors import UnusableFiles
from kbootstrap.facts.installed.certificates import APPLICATIONS_DIR
from kbootstrap.model.cluster import Cluster, has_application_proxy
from kbootstrap.model.reference import ports
from kbootstrap.model.sections.applications import HTTP_PORT, HTTPS_PORT, Application
from kbootstrap.render.renderer import render, render_file
from kbootstrap.shell import joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import REPLACED, Step
from kbootstrap.steps.unit import Unit
from kbootstrap.urls import url_host

UNIT = "kube-edge-nginx.service"
DIRECTORY = PurePosixPath(APPLICATIONS_DIR)
CONFIG = DIRECTORY / "nginx.conf"
RUNTIME = PurePosixPath("/run/kube-edge-nginx")
LOGS = PurePosixPath("/var/log/kube-edge")
LOG = LOGS / "access.log"
ROTATION = PurePosixPath("/etc/logrotate.d/kube-edge")

MAX_CONNECTIONS = 8192
"""Connections per worker; each client uses two."""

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
"""Default response headers, by protocol. The max-age of two years follows Mozilla's guidelines."""


@dataclass(frozen=True, slots=True)
class ApplicationConfig:
    """The nginx settings of one application."""

    name: str
    upstream: str
    protocol: str
    port: int | None
    servers: tuple[str, ...]
    plain_servers: tuple[str, ...]
    """With TLS passthrough, the ingress controller's HTTP endpoints, which serve ACME challenges for port 80."""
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
    """The edge proxy's configuration. Durations are in nginx syntax.

    If any hostname uses TLS passthrough, all connections to port 443 are routed by SNI, and reach their handler through
    a socket. The PROXY protocol carries the client's address there.

    If a node does not accept a connection in time, the request goes to the next node and the first is skipped for 10 s.
    Nginx also counts a slow application response as such a failure. So a request is retried only until its own timeout,
    and when all nodes are marked as failed, all are tried again.
    """

    vips: tuple[str, ...]
    source: IPv4Address
    """The host's address that the nodes admit to the NodePorts. It may have others."""
    applications: tuple[ApplicationConfig, ...]
    alive: str
    open_files: int
    connections: int
    module: str
    user: str
    runtime: PurePosixPath = RUNTIME
    log: PurePosixPath = LOG
    ciphers: tuple[str, ...] = CIPHERS
    http_port: int = HTTP_PORT
    https_port: int = HTTPS_PORT
    name_bytes: int = 512
    """A power of two that fits the longest hostname (253 characters) and nginx's overhead."""
    connect_timeout: str = "900ms"
    """Shorter than any application's timeout, so that a request can be retried on the next node."""
    max_fails: int = 1
    fail_timeout: str = "10s"
    keepalive: str = "30s:10s:3"
    sorted_timeout: int = 0
    """Idle timeout in seconds of SNI-routed connections; longer than any application's timeout."""
    shutdown_timeout: str = "10m"
    """How long connections that use the old configuration may stay open after a reload."""


def edge(ctx: HostContext) -> list[Step]:
    """Install the edge proxy on a load balancer, if the inventory has applications.

    Healthy when `curl --resolve NAME:443:VIP https://NAME/` returns the application's response.
    """
    if not has_application_proxy(ctx.cluster, ctx.host):
        return []  # `cleanup` removes it, once keepalived no longer tracks it
    limit = ctx.cluster.settings.systemd.limit_nofile
    applications, served = ctx.cluster.settings.applications, _certificates(ctx)
    config = EdgeConfig(
        vips=tuple(map(url_host, ctx.cluster.with_vips6(ctx.cluster.vips))),
        source=ctx.host.address,
        applications=tuple(_application_config(ctx.cluster, name, applications[name]) for name in served),
        alive=f"127.0.0.1:{ports.EDGE_HEALTH}",
        open_files=limit,
        connections=min(MAX_CONNECTIONS, limit // 2),
        module=ctx.distro.nginx_stream_module,
        user=ctx.distro.nginx_user,
        sorted_timeout=2 * max(application.timeout_seconds for application in applications.values()),
    )
    service = http_service("What clients outside reach of the cluster's applications", CONFIG, RUNTIME, limit)
    certificates = [file for files in served.values() for file in files]
    rotation = render_file(
        "edge/logrotate.j2", user=config.user, log=LOG, pidfile=RUNTIME / "nginx.pid", most="100M", kept=14
    )
    return [
        Directory(DIRECTORY),
        Directory(LOGS, group="adm"),
        _create_log(config.user),
        *certificates,
        _remove_unused(tuple(file.path for file in certificates)),
        File(CONFIG, render("edge/nginx.conf.j2", config)),
        File(ROTATION, rotation),
        fitness.tracked(service, fitness.EDGE_RUNNING).file(UNIT),
        Unit(UNIT, (unit_path(UNIT), CONFIG, *(file.path for file in certificates)), on_change="reload"),
    ]


def _application_config(cluster: Cluster, name: str, application: Application) -> ApplicationConfig:
    controller = cluster.ingress_controllers[application.ingress] if application.ingress else None
    passthrough = application.protocol == "tls"
    port = (
        application.node_port if controller is None else controller.takes_tls if passthrough else controller.node_port
    )
    plain = controller.node_port if controller is not None and passthrough and controller.protocol == "http" else None
    nodes = [host for host in cluster.nodes if host.is_worker] or cluster.nodes
    return ApplicationConfig(
        name=name,
        upstream=f"app_{name.replace('-', '_')}",
        protocol=application.protocol,
        port=application.port,
        servers=tuple(f"{node.address}:{port}" for node in nodes),
        plain_servers=tuple(f"{node.address}:{plain}" for node in nodes if plain),
        backend=application.backend if controller is None else controller.protocol,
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
    """Convert a wildcard hostname to an nginx regex that matches one label, as a certificate's `*` does."""
    domain = name.removeprefix("*")
    return name if domain == name else f"~^[^.]+{domain.replace('.', '[.]')}$"


def _certificates(ctx: HostContext) -> dict[str, list[File]]:
    """The certificate files of each application. One whose files are neither usable nor installed is left out."""
    files = {}
    for name, application in ctx.cluster.settings.applications.items():
        with suppress(UnusableFiles):
            files[name] = (
                _certificate(ctx, name, (application.certificate, application.key))
                if application.certificate and application.key
                else []
            )
    return files


def _certificate(ctx: HostContext, name: str, sources: tuple[Path, Path]) -> list[File]:
    """The application's certificate and key, copied from the control machine. A renewal is an ordinary change."""

    def pair() -> list[bytes]:  # both or neither: a new key does not fit the installed certificate
        return [ctx.files[source] for source in sources]

    certificate, key = _path(name, "crt"), _path(name, "key")
    return [
        File(certificate, ctx.content(certificate, "applications", lambda: pair()[0])),
        File(key, ctx.content(key, "applications", lambda: pair()[1]), 0o600, secret=True),
    ]


def _create_log(user: str) -> Step:
    """Create the access log, which nginx itself would make world-readable.

    Its workers reopen it after each rotation, so their user needs access.
    """
    return Command(
        f"let nginx and the group adm use {LOG}",
        sh(t"touch {LOG}\nchown {user}:adm {LOG}\nchmod 0640 {LOG}"),
        unless=sh(t'[ "$(stat --format=%U:%G:%a {LOG} 2>/dev/null)" = {user}:adm:640 ]'),
    )


def _remove_unused(paths: tuple[PurePosixPath, ...]) -> Step:
    """Delete the certificates and keys of removed applications, including their earlier versions."""
    kept = joined((sh(t" ! -name {path.name} ! -name '{path.name}.[0-9]*Z.*'") for path in paths), "")
    find = sh(t"find {DIRECTORY} -type f \\( -name '*.crt' -o -name '*.key' -o -path '*/{REPLACED}/*' \\){kept}")
    unless = sh(t'[ ! -d {DIRECTORY} ] || [ -z "$({find})" ]')
    return Command("remove unused certificates", sh(t"{find} -delete"), unless=unless)


def _path(name: str, suffix: str) -> PurePosixPath:
    return DIRECTORY / f"{name}.{suffix}"
