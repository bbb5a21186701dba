"""A cluster's own secrets as its hosts hold them."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts, Single
from kbootstrap.facts.paths import ABSENT, PathState
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki import paths
from kbootstrap.pki.authority import Pki
from kbootstrap.pki.recover import PKI_PATHS, Survey, recover_pki

REMAINS = (
    "/var/lib/etcd/member",
    "/var/lib/etcd/*/member",
    "/var/lib/kubelet/pki/*",
    "/etc/kubernetes/*.conf",
    "/etc/kubernetes/*.kubeconfig",
    "/etc/kubernetes/pki/apiserver*.crt",
    "/etc/kubernetes/pki/kubelet*.crt",
    "/etc/kubernetes/pki/etcd/server.crt",
    "/etc/kubernetes/pki/etcd/peer.crt",
)
"""Shell patterns of what only a host that has been part of a cluster has: all of it is made after the PKI."""

RELOAD_FLAG = "encryption-provider-config-automatic-reload"
"""With it an apiserver follows the file, and the copy from its start is outdated."""

_CONTROL_PLANE_FILES = (*PKI_PATHS, paths.RUNNING_ENCRYPTION_CONFIG)


@dataclass(frozen=True, slots=True)
class ClusterRemains(Single[tuple[str, ...]]):
    """What shows that a host has been part of a cluster; `patterns` are of the shell."""

    patterns: tuple[str, ...] = REMAINS

    @property
    def command(self) -> str:
        return f'for f in {" ".join(self.patterns)}; do [ ! -e "$f" ] || printf "%s\\n" "$f"; done'

    def value(self, output: bytes) -> tuple[str, ...]:
        return tuple(output.decode(errors="replace").split())


def pki_facts(host: Host) -> tuple[Fact[Any], ...]:
    """What `gather_pki` must have of a host."""
    files = _CONTROL_PLANE_FILES if host.is_control_plane else (paths.ENCRYPTION_CONFIG,)
    return (*map(PathState, files), ClusterRemains())


def key_files(cluster: Cluster, seen: Mapping[str, Facts]) -> dict[str, dict[PurePosixPath, bytes]]:
    """The key files of the control-plane hosts that were read, by host and path."""
    return {
        host.name: {path: seen[host.name].get(PathState(path), ABSENT).content for path in _CONTROL_PLANE_FILES}
        for host in cluster.control_planes
        if host.name in seen
    }


def gather_pki(cluster: Cluster, seen: Mapping[str, Facts], now: datetime) -> Pki | None:
    """The cluster's Pki from what was read (see `pki_facts`) of its hosts, by name.

    None when no host has any of it and there is no sign of a cluster: then, and only then, a new one may be made.
    A control-plane or etcd host that is not in `seen` counts as one that may have what the others lack. Raises
    PkiUnusable, naming hosts and files, when hosts disagree or something is missing that a cluster may need.
    """
    files = key_files(cluster, seen)
    if RELOAD_FLAG in cluster.settings.kube_apiserver.extra_args:
        for own in files.values():
            del own[paths.RUNNING_ENCRYPTION_CONFIG]
    survey = Survey(
        files=files,
        remains={name: found for name, facts in seen.items() if (found := facts[ClusterRemains()])},
        unread=tuple(
            host.name for host in cluster.hosts if (host.is_control_plane or host.is_etcd) and host.name not in seen
        ),
        unread_apiservers=tuple(host.name for host in cluster.control_planes if host.name not in seen),
        former={
            name: facts.get(PathState(paths.ENCRYPTION_CONFIG), ABSENT).content
            for name, facts in seen.items()
            if name not in files
        },
    )
    return recover_pki(survey, cluster.name, now, cluster.settings.certificates.authority_days)
