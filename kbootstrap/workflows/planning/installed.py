"""The artifacts that the hosts already have, as a source for other hosts."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef
from kbootstrap.artifacts.http.failures import translate_os_errors
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache, default_cache, sha256_of
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Note, Progress, Sink
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.planning.artifacts import source_settings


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
            known = self.facts.get(name, Facts())
            return known.merged(read_facts(self.connections[name], [fact for fact in facts if fact not in known]))

        self.facts.update(on_all(wanted, read))

    def trusted(self, arch: str) -> Sequence[str]:
        """The hosts whose files others may get: those that hold the cluster's keys or data anyway, never a worker."""
        hosts = dict.fromkeys(host.name for host in (*self.cluster.control_planes, *self.cluster.etcd_members))
        return [name for name in hosts if self.architectures.get(name) == arch]

    def kept(self, ref: ArtifactRef, sha256: str, reference: str | None = None) -> Artifact:
        """An artifact that a host has and keeps. It is not delivered, so the cache need not have its file."""
        return Artifact(ref, sha256, 0, self.cache.path_of(sha256), reference)

    def copy(self, host: str, command: str, ref: ArtifactRef, reference: str | None = None) -> Artifact | None:
        """Cache the file that a command prints on a host. Return None, with a warning, if the command fails.

        No source looks up its key, so that it is never run on this machine or installed in another cluster.
        """
        settings, subject = source_settings(self.cluster), f"{ref} from {host}"
        self.emit(Progress(subject, 0, None, "steps"))
        try:
            result = self.connections[host].run(command, timeout=settings.download_deadline)
        except KbootstrapError as error:
            self.emit(Note(f"{ref} cannot be copied from it: {error.message}", host, "warning"))
            return None
        finally:
            self.emit(Progress(subject, 1, 1, "steps"))
        if not result.ok:
            self.emit(Note(f"{ref} cannot be copied from it: {result.errors}", host, "warning"))
            return None
        with (
            translate_os_errors(str(ref), self.cache.root),
            self.cache.work_directory("copy", settings.lock_deadline, lambda: None) as work,
        ):
            file = work / "file"
            file.write_bytes(result.stdout)
            origin = f"copied from {host} of {self.cluster.name}"
            return self.cache.add(f"host {sha256_of(file)}", ref, file, reference=reference, made_from=origin)
