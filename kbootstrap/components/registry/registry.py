"""The cluster's own image registry: it runs on every control-plane host, behind the API endpoint.

Docker's registry stores the images, Nginx in front of it authorizes pushes and pulls, and `replication` replicates the
images to the other hosts.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.binaries import REGISTRY
from kbootstrap.components.certificates import key_pair
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.kube_apiserver import SERVING
from kbootstrap.components.endpoint.edge import CIPHERS
from kbootstrap.components.host.system import CONFIG_DIR, REGISTRY_STORAGE, system_user
from kbootstrap.components.node.registries import CLIENT_NAME
from kbootstrap.components.registry.replication import DATA, DISK_FULL_MARKER, USER, replication
from kbootstrap.components.registry.replication import PROGRAM as COPIES_PROGRAM
from kbootstrap.components.registry.replication import UNIT as COPIES_UNIT
from kbootstrap.components.service import STRICT_SANDBOX, Service, http_service, unit_path
from kbootstrap.errors import UnusableFiles
from kbootstrap.model.sections.addons import known_addons
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.derived import derive_secret, htpasswd
from kbootstrap.render.renderer import render, render_file
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit

UNIT = "kube-registry.service"
NGINX_UNIT = "kube-registry-nginx.service"
DIRECTORY = CONFIG_DIR / "registry"
CONFIG = DIRECTORY / "registry.yaml"
NGINX_CONFIG = DIRECTORY / "nginx.conf"
USERS = DIRECTORY / "users"
OWN_USER = "kbootstrap"
"""The user that kbootstrap pushes bundled images as."""
RUNTIME = PurePosixPath("/run/kube-registry")
NGINX_RUNTIME = PurePosixPath("/run/kube-registry-nginx")
CERTIFICATE, KEY = key_pair(SERVING)
"""The apiserver's serving certificate: clients reach both under the same names."""
READ_ONLY_MARKER = NGINX_RUNTIME / "closed"
"""Marker file that blocks pushes."""
SOCKET = RUNTIME / "socket"
"""A Unix socket, because any process on the host could push to a port."""


@dataclass(frozen=True, slots=True)
class _Nginx:
    """Configuration of the registry's proxy.

    containerd sends a mirror the name of an image's source registry (`ns`). Images of other registries are stored under
    that name; requests for one of `own_names` refer to the registry's own images.
    """

    listen: str
    own_names: tuple[str, ...]
    reserved: tuple[str, ...]
    open_files: int
    user: str
    certificate: PurePosixPath = CERTIFICATE
    key: PurePosixPath = KEY
    ca: PurePosixPath = paths.CA_CERTIFICATE
    client_name: str = CLIENT_NAME
    users: PurePosixPath = USERS
    own_user: str = OWN_USER
    socket: PurePosixPath = SOCKET
    closed: PurePosixPath = READ_ONLY_MARKER
    full: PurePosixPath = DISK_FULL_MARKER
    runtime: PurePosixPath = NGINX_RUNTIME
    ciphers: tuple[str, ...] = CIPHERS
    connections: int = 4096
    timeout: str = "15m"
    """Timeout for uploading or downloading a layer; clients may be slow."""


def registry(ctx: HostContext) -> list[Step]:
    """Install the cluster's image registry on this host, if the inventory defines registry users.

    Healthy when `curl --cacert /etc/kubernetes/pki/ca.crt --user NAME https://HOST:5000/v2/` returns `{}`.
    """
    if not ctx.cluster.settings.registry.on:
        return []
    return [
        system_user(USER, DATA),
        Directory(DATA, 0o750, USER, ctx.distro.nginx_user),
        Directory(REGISTRY_STORAGE, 0o750, USER, ctx.distro.nginx_user),
        Directory(DIRECTORY),
        *_storage(ctx),
        *replication(ctx),
        *_nginx(ctx),
    ]


def own_password(pki: Pki) -> str:
    """The password of kbootstrap's own registry user."""
    return derive_secret(pki, "registry login").hex()


def reserved_repositories() -> tuple[str, ...]:
    """The repositories of the images that kbootstrap runs. Only its own user may push to them, or below them.

    They include those of disabled add-ons, where an image could otherwise wait for the day that one is enabled.
    """
    own = (project.image.repository for project in load_catalogue().projects.values() if project.image)
    return tuple(sorted({*own, *(name for addon in known_addons().values() for name in addon.chart_images)}))


def _storage(ctx: HostContext) -> list[Step]:
    service = Service(
        description="Image registry",
        documentation="https://distribution.github.io/distribution/about/configuration/",
        command=(str(REGISTRY.path()), "serve", str(CONFIG)),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        environment={"OTEL_TRACES_EXPORTER": "none"},  # by default it sends traces to localhost, and logs each failure
        options={
            **STRICT_SANDBOX,
            "User": USER,
            "Group": ctx.distro.nginx_user,  # so that only Nginx can reach the socket
            "UMask": "0007",
            "RuntimeDirectory": RUNTIME.name,
            "RuntimeDirectoryMode": "0750",
            "ReadWritePaths": str(REGISTRY_STORAGE),
        },
    )
    config = render_file("registry/registry.yaml.j2", images=REGISTRY_STORAGE, socket=SOCKET)
    return [*REGISTRY.install(ctx), File(CONFIG, config), *service.steps(UNIT, *REGISTRY.inputs(ctx), CONFIG)]


def _logins(ctx: HostContext) -> Iterator[str]:
    """Yield the lines of htpasswd. A user whose password file cannot be used keeps the installed password."""
    yield htpasswd(ctx.pki, OWN_USER, own_password(ctx.pki).encode())
    for name, user in ctx.cluster.settings.registry.users.items():
        try:
            yield htpasswd(ctx.pki, name, ctx.files[user.file].rstrip(b"\r\n"))
        except UnusableFiles:
            installed = (ctx.installed_copy(ctx.host, USERS, "registry") or b"").decode(errors="replace")
            yield from (f"{line}\n" for line in installed.splitlines() if line.startswith(f"{name}:"))


def _nginx(ctx: HostContext) -> list[Step]:
    cluster = ctx.cluster
    limit = cluster.settings.systemd.limit_nofile
    config = _Nginx(
        listen=f"{ctx.host.address}:{cluster.settings.registry.port}",
        own_names=cluster.registry_names,
        reserved=reserved_repositories(),
        open_files=limit,
        user=ctx.distro.nginx_user,
    )
    service = http_service(
        "What clients reach of the image registry",
        NGINX_CONFIG,
        NGINX_RUNTIME,
        limit,
        after=(UNIT, COPIES_UNIT),
        before_start=(f"{COPIES_PROGRAM} catch-up",),
    )
    return [
        File(USERS, "".join(_logins(ctx)).encode(), 0o640, group=ctx.distro.nginx_user, secret=True),
        File(NGINX_CONFIG, render("registry/nginx.conf.j2", config)),
        service.file(NGINX_UNIT),
        Unit(
            NGINX_UNIT,
            (unit_path(NGINX_UNIT), NGINX_CONFIG, config.certificate, config.ca),
            on_change="reload",
        ),
    ]
