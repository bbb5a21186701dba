"""Planning without the local files that cannot be used: what depends on them stays as it is on the cluster."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from kbootstrap.components.control_plane.kube_apiserver import AUDIT_POLICY, issuer_ca
from kbootstrap.errors import UnusableFiles
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.paths import PathStat, PathState
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.flag_files import SECTIONS, files_directory
from kbootstrap.transport.connection import Connection


def require_files(cluster: Cluster, *section: str) -> None:
    """Raise UnusableFiles if a file or variable below these keys of the inventory cannot be used."""
    if problems := cluster.unusable_in(*section):
        raise UnusableFiles(problems)


def require_kubelet_files(cluster: Cluster, wiped: Collection[str]) -> None:
    """Raise UnusableFiles if hosts that will be reset need a broken file of which no control-plane host has a copy."""
    staying = [cluster.settings_for(host) for host in cluster.control_planes if host.name not in wiped]
    needed = {
        source
        for host in map(cluster.host, wiped)
        for source, _, section in _daemon_files(cluster, host)
        if source and section in ("kubelet", "host")
        if getattr(cluster.settings_for(host), section) not in (getattr(other, section) for other in staying)
    }
    if problems := [problem for path, problem in cluster.unusable if path in needed]:
        raise UnusableFiles(problems)


def require_daemon_files(cluster: Cluster, connections: Mapping[str, Connection]) -> None:
    """Raise UnusableFiles if a daemon on these hosts needs a broken file of which there is no copy."""
    copies = InstalledCopies(cluster, connections)
    problems = {
        problem: None
        for broken, problem in cluster.unusable
        for host in map(cluster.host, connections)
        for source, path, section in _daemon_files(cluster, host)
        if source and source == broken and copies.read(host, path, section) is None
    }
    if problems:
        raise UnusableFiles([*problems])


def _daemon_files(cluster: Cluster, host: Host) -> Iterator[tuple[Path | None, PurePosixPath, str]]:
    """Yield each local file of a host and its daemons, its path on the host, and its section of the settings."""
    settings = cluster.settings_for(host)
    yield from ((file.source, PurePosixPath(path), "host") for path, file in settings.host.files.items())
    for section in SECTIONS if host.is_control_plane else ("kubelet",) if host.is_node else ():
        for name, source in getattr(settings, section).all_files.items():
            yield source, files_directory(section) / name, section
    if host.is_control_plane:
        yield settings.kube_apiserver.audit_policy, AUDIT_POLICY, "kube_apiserver"
        for name, issuer in settings.authentication.issuers.items():
            yield issuer.ca_file, issuer_ca(name), "authentication"


@dataclass(frozen=True, slots=True)
class InstalledCopies:
    """Reads the files that an earlier run has made from local files."""

    cluster: Cluster
    connections: Mapping[str, Connection]
    _seen: dict[tuple[str, PurePosixPath], PathStat] = field(default_factory=dict, repr=False)

    def read(self, host: Host, path: PurePosixPath, section: str) -> bytes | None:
        """Return the host's own copy, else that of a trusted host with the same settings in `section`."""
        peers = [peer.name for peer in self.cluster.hosts if self._may_supply(peer, host, section)]
        for name in (host.name, *peers):
            if (name, path) not in self._seen:
                self._seen[name, path] = read_facts(self.connections[name], (PathState(path),))[PathState(path)]
            if self._seen[name, path].kind == "file":
                return self._seen[name, path].content
        return None

    def _may_supply(self, peer: Host, host: Host, section: str) -> bool:
        is_trusted = peer.is_control_plane or peer.is_etcd or (peer.is_load_balancer and section == "applications")
        if not is_trusted or peer.name not in self.connections:
            return False
        theirs, own = (getattr(self.cluster.settings_for(machine), section) for machine in (peer, host))
        return bool(theirs == own)
