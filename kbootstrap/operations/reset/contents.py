"""What kbootstrap and its daemons put into the directories of a host, and what it is worth.

A reset removes only the entries that this table names. A directory may be a link to, or a mount of, one that has
other files too.
"""

from dataclasses import dataclass
from enum import Enum, auto
from fnmatch import fnmatchcase
from pathlib import PurePosixPath

from kbootstrap.components import binaries, disks
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.credentials import UNPACKED
from kbootstrap.components.endpoint import edge, fitness
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.etcd import backup, snapshot
from kbootstrap.components.etcd.etcd_tools import FALLBACK
from kbootstrap.components.host.system import CONFIG_DIR, REGISTRY_STORAGE
from kbootstrap.components.node import containerd, flannel, kube_proxy, kubelet
from kbootstrap.pki.paths import KUBERNETES
from kbootstrap.steps.deletion import Pattern


class Worth(Enum):
    """What is lost with an entry."""

    REPLACEABLE = auto()
    """Nothing: kbootstrap or a daemon makes it again."""
    TEMPORARY = auto()
    """What ends with the host's pods anyway."""
    SHARED = auto()
    """Data that the cluster's other hosts have too."""
    UNIQUE = auto()
    """Data that may be on no other host."""


class Owner(Enum):
    """On which hosts an entry is kbootstrap's. Elsewhere, the user may run the same program."""

    ANY = auto()
    MEMBER = auto()
    NODE = auto()
    RUNTIME = auto()
    """A host that has kbootstrap's containerd, and does not share it with Docker."""


@dataclass(frozen=True, slots=True)
class Content:
    """Entries of a directory. `names` are shell patterns, separated by spaces; `holds` says what their data is."""

    directory: PurePosixPath
    names: str
    owner: Owner = Owner.ANY
    worth: Worth = Worth.REPLACEABLE
    holds: str = ""

    @property
    def patterns(self) -> tuple[Pattern, ...]:
        return tuple(Pattern(self.directory / name) for name in self.names.split())

    def has(self, name: str) -> bool:
        """Whether an entry of the directory is part of this content."""
        return any(fnmatchcase(name, pattern) for pattern in self.names.split())


def _whole(path: PurePosixPath, owner: Owner = Owner.ANY, worth: Worth = Worth.REPLACEABLE, holds: str = "") -> Content:
    return Content(path.parent, path.name, owner, worth, holds)


_PARTIAL = ".*.kbootstrap"
"""What an interrupted write or move leaves."""
RUN_ID = "[0-9]*-[0-9]*-????"
_LOGS = PurePosixPath("/var/log")
_KEYS, _CONFIGURATION = "the cluster's keys and certificates", "the configuration of the daemons"
_CONTAINERD = disks.CONTAINERD.path

BACKUPS = _whole(backup.DIRECTORY, Owner.ANY, Worth.UNIQUE, "the encrypted backups")

DATA = (
    Content(etcd.DATA, "member lost", Owner.MEMBER, Worth.SHARED, "etcd's data"),
    Content(etcd.DATA, "removed-[0-9]*T[0-9]*Z", Owner.ANY, Worth.SHARED, "etcd's data"),
    Content(etcd.DATA, f"before-{RUN_ID}", Owner.ANY, Worth.SHARED, "etcd's data from before a restore"),
    _whole(snapshot.DIRECTORY, Owner.ANY, Worth.SHARED, "the unencrypted snapshots of etcd"),
    BACKUPS,
    # On hosts that kubespray has installed, `pki` is a link to `ssl`.
    Content(KUBERNETES, "pki ssl encryption.yaml .replaced", Owner.ANY, Worth.SHARED, _KEYS),
    Content(KUBERNETES, "addons apiserver files", Owner.ANY, Worth.SHARED, _CONFIGURATION),
    Content(CONFIG_DIR, "access backup edge registry", Owner.ANY, Worth.SHARED, _CONFIGURATION),
    _whole(REGISTRY_STORAGE, Owner.ANY, Worth.SHARED, "the registry's images"),
    _whole(kube_apiserver.AUDIT_LOG.parent, Owner.ANY, Worth.UNIQUE, "the audit log"),
    Content(edge.LOGS, f"{edge.LOG.name}*", Owner.ANY, Worth.UNIQUE, "the access log"),
    Content(kubelet.DIRECTORY, "pods plugins", Owner.NODE, Worth.TEMPORARY, "the pods' emptyDir data and CSI files"),
    Content(_LOGS / "pods", "*_*_*", Owner.NODE, Worth.TEMPORARY, "the pods' logs"),
    Content(_CONTAINERD, "io.containerd.* damaged.*", Owner.RUNTIME, Worth.TEMPORARY, "images and containers"),
)
"""What cannot be made again."""

_KUBELET_STATE = """config.yaml *_state device-plugins pod-resources pods-api plugins_registry image_manager
    kubeadm-flags.env instance-config.yaml"""
_KUBELET_CERTIFICATES = "kubelet.crt kubelet.key kubelet-client* kubelet-server-* .replaced"
_IN_MEMORY = (endpoint.DIRECTORY, endpoint.NODE_DIRECTORY, fitness.DIRECTORY, UNPACKED)

STATE = (
    Content(etcd.DATA, f".restoring filled-by-a-drill {_PARTIAL}"),
    Content(REGISTRY_STORAGE.parent, f"known .cache .config .local {_PARTIAL}"),
    Content(kubelet.DIRECTORY, f"{_KUBELET_STATE} {_PARTIAL}", Owner.NODE),
    Content(kubelet.SERVING.parent, f"{_KUBELET_CERTIFICATES} {_PARTIAL}", Owner.NODE),
    Content(kube_proxy.DIRECTORY, f"config.yaml {_PARTIAL}", Owner.NODE),
    Content(_CONTAINERD, "tmpmounts", Owner.RUNTIME),
    Content(PurePosixPath("/var/lib/cni"), "networks results flannel", Owner.NODE),
    Content(_LOGS / "containers", "*_*_*.log", Owner.NODE),
    _whole(containerd.SOCKET.parent, Owner.RUNTIME),
    _whole(flannel.SUBNET_FILE.parent, Owner.NODE),
    *map(_whole, _IN_MEMORY),
)
"""The state of the daemons that they make again."""

_KUBECONFIGS = ("admin", "controller-manager", "scheduler", "kubelet", "kube-proxy", "kube-router", "flannel")
_COMPONENTS = (*(value for value in vars(binaries).values() if isinstance(value, binaries.Binaries)), FALLBACK)
_SETTINGS = """kube-*.json etcd-defrag.json volume-backup.json volume-backup.conf nginx.conf *-apiservers.conf
    keepalived.conf lvs.nft isolation.nft policies.nft edge-filter.nft metrics.yaml
    node-exporter.yaml reporter.env disks .replaced"""

PROGRAMS = (
    Content(KUBERNETES, " ".join((*(f"{name}.conf" for name in _KUBECONFIGS), "resolv.conf", _PARTIAL))),
    Content(CONFIG_DIR, f"{_SETTINGS} {_PARTIAL}"),
)
"""The credentials and settings that `up` issues again."""

BINARIES = Content(
    binaries.OPT,
    " ".join((*(one.component for one in _COMPONENTS), binaries.LIBEXEC.name)),
    holds="kbootstrap's subdirectories of binaries and scripts",
)
"""Named in the plan, since an operator may have put a script or a patched binary beside them."""

CACHE = Content(PurePosixPath("/var/cache/kbootstrap"), "incoming kubectl packages relay updates")

CONTENTS = (*DATA, *STATE, *PROGRAMS, BINARIES, CACHE)
