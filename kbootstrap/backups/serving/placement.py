"""Open a scratch environment on this machine or on a host, with the binaries for its platform."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from kbootstrap.artifacts.artifact import ARCHITECTURES, ArtifactRef, local_platform
from kbootstrap.artifacts.obtain import get_artifacts, get_local_binaries, jobs_for
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.backups.serving.on_host import host_scratch
from kbootstrap.backups.serving.scratch import (
    INCONCLUSIVE,
    LocalScratch,
    ScratchEnvironment,
    why_not_runnable,
)
from kbootstrap.components.binaries import APISERVER, ETCD
from kbootstrap.errors import ArtifactError, CommandFailed
from kbootstrap.events import Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.binaries import DeliveredState
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.artifacts import fetch_local_binaries, source_settings, with_artifact_settings
from kbootstrap.private import private_dir
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

Equipped = tuple[ScratchEnvironment, Mapping[str, Path]]
"""A scratch environment, and the paths of its binaries by name. One of them is etcdutl."""


class NotRunnableHere(CommandFailed):
    """This machine cannot get or run the binaries; a host may."""


@contextmanager
def scratch_here(
    cluster: Cluster, wanted: Sequence[ArtifactRef], emit: Sink, *, may_build: bool = False
) -> Iterator[Equipped]:
    """Open a scratch environment on this machine. A host is quicker than a build. Raises NotRunnableHere."""
    binaries = _local_binaries(cluster, wanted, emit, may_build)
    with private_dir() as directory:
        scratch = LocalScratch(directory)
        if reason := why_not_runnable(scratch, binaries["etcdutl"]):
            raise NotRunnableHere(reason)
        try:
            yield scratch, binaries
        finally:
            scratch.stop()


@contextmanager
def scratch_on(
    cluster: Cluster, host: Connection, wanted: Sequence[ArtifactRef], data_bytes: int, emit: Sink
) -> Iterator[Equipped]:
    """Open a scratch environment on a host, with space for `data_bytes`. Raises CommandFailed and ArtifactError."""
    installed = _installed_binaries(host, wanted)
    files = binaries_for_host(cluster, host, [ref for ref in wanted if ref.name not in installed], emit)
    with host_scratch(host, data_bytes + sum(file.stat().st_size for file in files.values())) as scratch:
        binaries = installed | {name: scratch.add_file(file) for name, file in files.items()}
        if reason := why_not_runnable(scratch, binaries["etcdutl"]):
            raise CommandFailed(reason, host=host.name, hint=INCONCLUSIVE)
        yield scratch, binaries


def binaries_for_host(cluster: Cluster, host: Connection, wanted: Sequence[ArtifactRef], emit: Sink) -> dict[str, Path]:
    """Fetch binaries for a host's architecture, and return their local files by name. Raises ArtifactError."""
    machine = host.run(sh(t"uname -m")).require().text
    settings = replace(source_settings(cluster), arch=ARCHITECTURES.get(machine, machine))
    return {ref.name: artifact.path for ref, artifact in get_artifacts(wanted, settings, default_cache(), emit).items()}


def _installed_binaries(host: Connection, wanted: Sequence[ArtifactRef]) -> dict[str, Path]:
    """Return the paths of the wanted binaries that a host has, unchanged since their delivery."""
    states = {
        ref.name: DeliveredState(component.files(ref.version)[ref])
        for ref in wanted
        for component in (ETCD, APISERVER)
        if ref.name in component.names
    }
    facts = read_facts(host, list(states.values()))
    return {name: Path(fact.path) for name, fact in states.items() if facts[fact].sha256}


def _local_binaries(cluster: Cluster, wanted: Sequence[ArtifactRef], emit: Sink, may_build: bool) -> dict[str, Path]:
    """Fetch binaries for this machine. One that upstream does not publish is used if it is cached, but not built."""
    system, arch = local_platform()
    unpublished = [ref for ref in wanted if jobs_for([ref], arch, system)[0].download is None]
    try:
        binaries = fetch_local_binaries(with_artifact_settings(cluster, source="cache"), unpublished, emit)
    except ArtifactError:
        raise NotRunnableHere(f"{', '.join(map(str, unpublished))} is not published for {system}/{arch}") from None
    try:
        settings = replace(source_settings(cluster), may_build=may_build)
        binaries |= get_local_binaries([ref for ref in wanted if ref not in binaries], settings, default_cache(), emit)
    except ArtifactError as error:
        raise NotRunnableHere(error.message) from error
    return {ref.name: path for ref, path in binaries.items()}
