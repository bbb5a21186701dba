"""The CPU and memory that a node keeps from pods, for the operating system and the Kubernetes daemons.

Clusters that kbootstrap 0.4 or earlier created reserve nothing by default, on nodes that join later too: a smaller
allocatable could evict their pods. All others have a marker file, which is part of their backups.
"""

from kbootstrap.components.context import HostContext
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.facts.system.identity import Identity
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.cluster import Host
from kbootstrap.model.sections.settings import Kubelet
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command, after_change
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step

MARKER = File(STATE_DIR / "reservations", b"The nodes of this cluster reserve resources for the system by default.\n")

_WEIGHT = File(UNIT_DIRECTORY / "system.slice.d/10-kbootstrap.conf", b"[Slice]\nCPUWeight=1000\n")
"""Ten times systemd's default, and about the weight that the kubelet gives all pods on a host with 25 CPUs. The low
number in the name lets other drop-ins, and `systemctl set-property`, override it."""
_WEIGHT_STAMP = STATE_DIR / "stamps/system.slice"

RESET_CPU_WEIGHT = Command(
    "restore the default CPU weight of system.slice",
    sh(
        t"rm -f {_WEIGHT.path}\nrmdir {_WEIGHT.path.parent} 2>/dev/null || true\n"
        t"systemctl daemon-reload\nrm -f {_WEIGHT_STAMP}"
    ),
    unless=sh(t"[ ! -e {_WEIGHT.path} ] && [ ! -e {_WEIGHT_STAMP} ]"),
)

_MIB = 2**20
_FIRST_CORES = (60, 10, 5, 5)
_FURTHER_CORE = 2.5
"""Millicores reserved of each CPU, as on GKE and EKS."""
_BASE_MIB = 256
_LARGE_MIB = 64 * 1024
_CONTROL_PLANE_MILLICORES = 250
_CONTROL_PLANE_MIB = 1024
"""etcd and the control plane are systemd units, so no pod requests resources for them."""
_FLAGS = frozenset(("system-reserved", "kube-reserved", "reserved-cpus", "reserved-memory"))


def reservations(ctx: HostContext) -> dict[str, str]:
    """Return a node's default `systemReserved`, without the resources that the inventory reserves itself."""
    kubelet, identity = ctx.settings.kubelet, ctx.facts[Identity()]
    if not _reserves(ctx):
        return {}
    has_control_plane = _has_control_plane(ctx.host)
    amounts = {
        "cpu": f"{_millicores(identity.cpus, has_control_plane=has_control_plane)}m",
        "memory": f"{_mebibytes(identity.memory_bytes, has_control_plane=has_control_plane)}Mi",
    }
    return {resource: amount for resource, amount in amounts.items() if not _is_explicit(kubelet, resource)}


def cpu_weight(ctx: HostContext) -> list[Step]:
    """Give etcd and the control plane precedence over busy pods. `systemReserved` only limits what pods may request."""
    if not (_reserves(ctx) and _has_control_plane(ctx.host)):
        return [RESET_CPU_WEIGHT]
    reload = after_change(
        "raise the CPU weight of system.slice", sh(t"systemctl daemon-reload"), _WEIGHT.path, _WEIGHT_STAMP
    )
    return [Directory(_WEIGHT.path.parent), _WEIGHT, reload]


def _reserves(ctx: HostContext) -> bool:
    return ctx.reserves if ctx.settings.kubelet.reserve is None else ctx.settings.kubelet.reserve


def _has_control_plane(host: Host) -> bool:
    return host.is_control_plane or host.is_etcd


def _millicores(cpus: int, *, has_control_plane: bool) -> int:
    scaled = sum(_FIRST_CORES[:cpus]) + int(_FURTHER_CORE * max(0, cpus - len(_FIRST_CORES)))
    return min(scaled + _CONTROL_PLANE_MILLICORES * has_control_plane, cpus * 1000 // 4)


def _mebibytes(memory_bytes: int, *, has_control_plane: bool) -> int:
    # Rounded up to a power of two: MemTotal varies between boots, and that must not restart the kubelet.
    size = 1 << (memory_bytes // _MIB - 1).bit_length()
    scaled = _BASE_MIB + min(size, _LARGE_MIB) // 20 + max(0, size - _LARGE_MIB) // 50
    return min(scaled + _CONTROL_PLANE_MIB * has_control_plane, size // 4)


def _is_explicit(kubelet: Kubelet, resource: str) -> bool:
    """Whether the inventory reserves the resource. Any flag counts, since it replaces a whole key of the file."""
    config = kubelet.config
    return (
        any(flag.replace("_", "-") in _FLAGS for flag in kubelet.extra_args)
        or any(resource in (config.get(key) or ()) for key in ("systemReserved", "kubeReserved"))
        or bool(config.get("reservedSystemCPUs" if resource == "cpu" else "reservedMemory"))
    )
