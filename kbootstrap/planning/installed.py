"""The artifacts that the hosts already have, as a source for other hosts.

Files are copied only from control-plane and etcd hosts.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef
from kbootstrap.artifacts.http.failures import translate_os_errors
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache, default_cache, sha256_of
from kbootstrap.errors import CommandFailed, KbootstrapError
from kbootstrap.events import Note, Progress, Sink
from kbootstrap.facts.fact import Fact, Facts, read_missing
from kbootstrap.hosts.download import download
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.artifacts import source_settings
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_EXPORT_SECONDS = 300.0


@dataclass(frozen=True, slots=True)
class InstalledArtifacts:
    """Reads what the connected hosts have, and copies it into the cache. `facts` collects all that was read."""

    cluster: Cluster
    connections: Mapping[str, Connection]
    architectures: Mapping[str, str]
    emit: Sink
    cache: Cache = field(default_factory=default_cache)
    facts: dict[str, Facts] = field(default_factory=dict)

    def settings(self, arch: str) -> SourceSettings:
        """The inventory's artifact source for an architecture."""
        return replace(source_settings(self.cluster), arch=arch)

    def read(self, wanted: Mapping[str, Iterable[Fact[Any]]]) -> None:
        """Add the facts that have not been read yet to `facts`, by host."""

        def read(name: str, facts: Iterable[Fact[Any]]) -> Facts:
            return read_missing(self.connections[name], facts, self.facts.get(name, Facts()))

        self.facts.update(on_all(wanted, read))

    def trusted(self, arch: str) -> Sequence[str]:
        """The hosts whose files others may get: those that hold the cluster's keys or data anyway, never a worker."""
        hosts = dict.fromkeys(host.name for host in (*self.cluster.control_planes, *self.cluster.etcd_members))
        return [name for name in hosts if self.architectures.get(name) == arch]

    def kept(self, ref: ArtifactRef, sha256: str, reference: str | None = None) -> Artifact:
        """An artifact that a host has and keeps. It is not delivered, so the cache need not have its file."""
        return Artifact(ref, sha256, 0, self.cache.path_of(sha256), reference)

    def copy(self, host: str, path: PurePosixPath, ref: ArtifactRef, reference: str | None = None) -> Artifact | None:
        """Cache a host's file. Return None, with a warning, if that fails.

        No source looks up its key, so that it is never run on this machine or installed in another cluster.
        """
        with (
            self._copying(host, ref),
            translate_os_errors(str(ref), self.cache.root),
            self.cache.work_directory("copy", source_settings(self.cluster).lock_deadline, lambda: None) as work,
        ):
            file, origin = work / "file", f"copied from {host} of {self.cluster.name}"
            if not download(self.connections[host], path, file):
                raise CommandFailed(f"{path} does not exist")
            return self.cache.add(f"host {sha256_of(file)}", ref, file, reference=reference, made_from=origin)
        return None

    def export(self, host: str, ctr: str, ref: ArtifactRef, reference: str) -> Artifact | None:
        """Cache an image of a host's containerd, like `copy`."""
        connection = self.connections[host]
        with self._copying(host, ref):
            file = PurePosixPath(connection.run(sh(t"mktemp -p /var/tmp kbootstrap.XXXXXX")).require().text)
            try:
                command = sh(t"{ctr} --namespace k8s.io images export --local {file} {reference}")
                connection.run(command, timeout=_EXPORT_SECONDS * connection.scale).require()
                return self.copy(host, file, ref, reference)
            finally:
                connection.run(sh(t"rm -f {file}"))
        return None

    @contextmanager
    def _copying(self, host: str, ref: ArtifactRef) -> Iterator[None]:
        """Show progress, and turn a failure into a warning: another source may have the artifact."""
        subject = f"{ref} from {host}"
        self.emit(Progress(subject, 0, None, "steps"))
        try:
            yield
        except KbootstrapError as error:
            self.emit(Note(f"{ref} cannot be copied from it: {error.output or error.message}", host, "warning"))
        self.emit(Progress(subject, 1, 1, "steps"))
