"""Image replication across control-plane hosts: Syncthing propagates additions and deletions within seconds.

A registry's storage suits this: layers are immutable, and every tag is a separate file.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass
from ipaddress import IPv4Address
from math import ceil
from pathlib import PurePosixPath
from typing import Literal

from kbootstrap.components.binaries import LIBEXEC, SYNCTHING
from kbootstrap.components.context import HostContext
from kbootstrap.components.host.system import CONFIG_DIR, REGISTRY_STORAGE
from kbootstrap.components.service import STRICT_SANDBOX, Service
from kbootstrap.components.shell.scripts import install_script, script_paths
from kbootstrap.model.reference import ports
from kbootstrap.model.values.fields import InvalidValue
from kbootstrap.model.values.quantities import parse_quantity
from kbootstrap.pki.derived import Device, derive_device, derive_secret
from kbootstrap.render.renderer import render_file
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step

UNIT = "kube-registry-copies.service"
FREE_SPACE_UNIT = "kube-registry-room.service"
USER = "kube-registry"
DATA = REGISTRY_STORAGE.parent
INDEX = DATA / "known"
"""Syncthing's index of the images on this host and the others."""
DIRECTORY = CONFIG_DIR / "registry/copies"
RUNTIME = PurePosixPath("/run/kube-registry-copies")
DISK_FULL_MARKER = PurePosixPath("/run/kube-registry-room/full")
"""Marker file: the disk has no free space for more images."""
PROGRAM = LIBEXEC / "registry-copies"
CATCH_UP_SECONDS = 60
"""How long a returning host may sync before it serves clients. Syncing continues afterward."""
CONFIG_VERSION = 35
"""The configuration format of Syncthing 1.18, the oldest in bundles of earlier releases. Newer versions convert it."""
DISK_CHECK_SECONDS = 5
"""Interval of the disk usage check. At 1 GB/s, 5 GB can arrive in this time."""

_DEFAULT_PERCENT = 10
"""The kubelet's default for `nodefs.available`. A lower percentage would leave too little for etcd on a small disk."""


@dataclass(frozen=True, slots=True)
class Peer:
    """A control-plane host as a Syncthing peer that replicates the registry's images."""

    name: str
    id: str
    address: str


@dataclass(frozen=True, slots=True)
class _Program:
    peers: tuple[IPv4Address, ...]
    reserve: int
    """The available disk space below which pushes are refused."""
    reserve_unit: str
    port: int = ports.REGISTRY_SYNC
    catch_up_seconds: int = CATCH_UP_SECONDS
    look: int = DISK_CHECK_SECONDS
    full: PurePosixPath = DISK_FULL_MARKER
    user: str = USER
    config: PurePosixPath = DIRECTORY
    runtime: PurePosixPath = RUNTIME
    images: PurePosixPath = REGISTRY_STORAGE
    known: PurePosixPath = INDEX


def replication(ctx: HostContext) -> list[Step]:
    """Install Syncthing to keep this host's registry storage in sync with the other control-plane hosts.

    Healthy when `/opt/kbootstrap/libexec/registry-copies in-step` exits with 0.
    """
    devices: dict[str, Device] = {host.name: derive_device(ctx.pki, host.name) for host in ctx.cluster.control_planes}
    own = devices[ctx.host.name]
    reserve = disk_reserve(ctx.settings.kubelet.config)
    config = render_file(
        "registry/syncthing.xml.j2",
        version=CONFIG_VERSION,
        peers=tuple(
            Peer(host.name, devices[host.name].id, f"tcp://{host.address}:{ports.REGISTRY_SYNC}")
            for host in ctx.cluster.control_planes
        ),
        listen=f"tcp://{ctx.host.address}:{ports.REGISTRY_SYNC}",
        api_key=derive_secret(ctx.pki, "Syncthing's API").hex(),
        reserve=reserve.for_replication,
        reserve_unit=reserve.unit,
        images=REGISTRY_STORAGE,
        socket=RUNTIME / "api",
    )
    others = tuple(host.address for host in ctx.cluster.control_planes if host != ctx.host)
    files = (
        File(DIRECTORY / "config.xml", config, 0o600, secret=True),
        File(DIRECTORY / "cert.pem", own.certificate),
        File(DIRECTORY / "key.pem", own.key, 0o600, secret=True),
        *install_script(PROGRAM, **asdict(_Program(others, reserve.for_pushes, reserve.unit))),
    )
    service = Service(
        description="Copies of the image registry's images on other hosts",
        documentation="https://docs.syncthing.net",
        command=(str(SYNCTHING.path()), "serve", f"--config={RUNTIME}", f"--data={INDEX}", "--no-browser"),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        environment={"STNORESTART": "1", "STNOUPGRADE": "1", "STNODEFAULTFOLDER": "1", "HOME": str(DATA)},
        before_start=(f"+{PROGRAM} prepare",),
        options={
            **STRICT_SANDBOX,
            "User": USER,
            "RuntimeDirectory": RUNTIME.name,
            "RuntimeDirectoryMode": "0700",
            "ReadWritePaths": str(DATA),
        },
    )
    return [
        *SYNCTHING.install(ctx),
        Directory(DIRECTORY, 0o700),
        *files,
        *service.steps(UNIT, *SYNCTHING.inputs(ctx), *(file.path for file in files)),
        *_disk_watcher(ctx),
    ]


def _disk_watcher(ctx: HostContext) -> list[Step]:
    service = Service(
        description="Room for the image registry's images",
        documentation="https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/",
        command=(str(PROGRAM), "watch-room"),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        options={**STRICT_SANDBOX, "User": USER, "RuntimeDirectory": DISK_FULL_MARKER.parent.name},
    )
    return service.steps(FREE_SPACE_UNIT, *script_paths(PROGRAM))


@dataclass(frozen=True, slots=True)
class DiskReserve:
    """Limits above the kubelet's eviction threshold. A percentage is the available share of the file system's size."""

    eviction: int
    unit: Literal["%", "GB"]

    @property
    def for_pushes(self) -> int:
        """The available space below which a host refuses pushes."""
        return self.eviction + 5

    @property
    def for_replication(self) -> int:
        """The available space below which it stops replicating. It is less, so that accepted images still arrive."""
        return self.eviction + 3


def disk_reserve(kubelet_config: Mapping[str, object]) -> DiskReserve:
    """Return the reserve on a host with this KubeletConfiguration."""
    thresholds = kubelet_config.get("evictionHard")
    threshold = str(thresholds.get("nodefs.available", "")) if isinstance(thresholds, Mapping) else ""
    with suppress(InvalidValue):
        amount = parse_quantity(threshold.removesuffix("%"))
        if not threshold.endswith("%"):
            return DiskReserve(ceil(amount / 10**9), "GB")
        if _DEFAULT_PERCENT < amount < 100:  # 100% turns the signal off
            return DiskReserve(ceil(amount), "%")
    return DiskReserve(_DEFAULT_PERCENT, "%")
