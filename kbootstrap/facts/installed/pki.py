"""Gathering of a cluster's key material from its hosts."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import CommandFact, Fact, Facts
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.recover import KEY_FILES, PkiScan, recover_pki
from kbootstrap.shell import Script, joined, sh

REMNANTS = (
    sh(t"/var/lib/etcd/member"),
    sh(t"/var/lib/etcd/*/member"),
    sh(t"/var/lib/kubelet/pki/kubelet*"),
    *(
        sh(t"/etc/kubernetes/{name}.*conf*")
        for name in (sh(t"*admin"), sh(t"*controller-manager"), sh(t"*scheduler"), sh(t"kube*"), sh(t"flannel"))
    ),
    sh(t"/etc/kubernetes/pki/apiserver*.crt"),
    sh(t"/etc/kubernetes/pki/kubelet*.crt"),
    sh(t"/etc/kubernetes/pki/etcd/server.crt"),
    sh(t"/etc/kubernetes/pki/etcd/peer.crt"),
)
"""Glob patterns of files that exist only on a host that was part of a cluster. All are created after the PKI."""

RELOAD_FLAG = "encryption-provider-config-automatic-reload"
"""With this flag an apiserver reloads the file, so the copy made at startup is outdated."""

_CONTROL_PLANE_FILES = (*KEY_FILES, paths.RUNNING_ENCRYPTION_CONFIG)


@dataclass(frozen=True, slots=True)
class ClusterRemnants(CommandFact[tuple[str, ...]]):
    """Paths that show that a host was part of a cluster; `patterns` are shell globs."""

    patterns: tuple[Script, ...] = REMNANTS

    @property
    def command(self) -> Script:
        return sh(t'for f in {joined(self.patterns, " ")}; do [ ! -e "$f" ] || printf "%s\\n" "$f"; done')

    def value(self, output: bytes) -> tuple[str, ...]:
        return tuple(output.decode(errors="replace").split())


def pki_facts(host: Host) -> tuple[Fact[Any], ...]:
    """Return the facts to read from a host for `gather_pki`: its key files, and any traces of a cluster."""
    files = _CONTROL_PLANE_FILES if host.is_control_plane else (paths.ENCRYPTION_CONFIG,)
    return (*map(PathState, files), ClusterRemnants())


def key_files(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, dict[PurePosixPath, bytes]]:
    """Return the contents of the PKI and encryption files of each control-plane host in `facts`, by host and path."""
    return {
        host.name: {path: facts[host.name].get(PathState(path), ABSENT).content for path in _CONTROL_PLANE_FILES}
        for host in cluster.control_planes
        if host.name in facts
    }


def gather_pki(cluster: Cluster, facts: Mapping[str, Facts], now: datetime) -> Pki | None:
    """Build the cluster's Pki from the facts (see `pki_facts`) of its hosts, keyed by name.

    Returns None if no host has key material and there is no sign of a cluster; only then may a new Pki be created.
    A control-plane or etcd host that is not in `facts` may hold files that the other hosts lack. Raises
    PkiUnusable, naming hosts and files, if hosts disagree or a file that a cluster may need is missing.
    """
    files = key_files(cluster, facts)
    if RELOAD_FLAG in cluster.settings.kube_apiserver.extra_args:
        for host_files in files.values():
            del host_files[paths.RUNNING_ENCRYPTION_CONFIG]
    scan = PkiScan(
        files=files,
        remnants={name: remnants for name, facts in facts.items() if (remnants := facts[ClusterRemnants()])},
        unreachable=tuple(
            host.name for host in cluster.hosts if (host.is_control_plane or host.is_etcd) and host.name not in facts
        ),
        unreachable_apiservers=tuple(host.name for host in cluster.control_planes if host.name not in facts),
        former_configs={
            name: facts.get(PathState(paths.ENCRYPTION_CONFIG), ABSENT).content
            for name, facts in facts.items()
            if name not in files
        },
    )
    return recover_pki(scan, cluster.name, now, cluster.settings.certificates.authority_days)
