"""Takes everything that a cluster needs from a bundle, and nothing from any network."""

from collections.abc import Sequence
from pathlib import Path

from kbootstrap.artifacts.bundles.reading import Bundle, open_bundle
from kbootstrap.artifacts.bundles.signature import signed_by
from kbootstrap.artifacts.cache import default_cache
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.errors import ArtifactError, InvalidInput
from kbootstrap.events import Note, Sink
from kbootstrap.grouping import grouped
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.versions import Version
from kbootstrap.workflows.bundles.create import ARCH
from kbootstrap.workflows.planning.supplies import obtained, supplied, wanted_artifacts


def judged(path: Path, trusted: Sequence[str], emit: Sink) -> Bundle:
    """A bundle whose signature was checked, if it has one: it must, where `trusted` names public keys.

    Raises InvalidInput, ArtifactError.
    """
    bundle = open_bundle(path)
    if bundle.signature is None:
        if trusted:
            raise ArtifactError(f"{path} is not signed", hint="`kbootstrap bundle create --sign KEY` signs it")
        return bundle
    try:
        signer = signed_by(bundle.listing, bundle.signature, trusted)
    except ArtifactError as error:
        raise ArtifactError(f"{path}: {error.message}", output=error.output, hint=error.hint) from error
    emit(Note(f"{path.name} is signed by {signer}"))
    return bundle


def supplied_by(cluster: Cluster, path: Path, trusted: Sequence[str], emit: Sink) -> Cluster:
    """The cluster, with everything for it from a bundle, which is loaded into the cache.

    Raises InvalidInput and ArtifactError, also for what the bundle lacks.
    """
    bundle = judged(path, trusted, emit)
    if bundle.contents.arch != ARCH:
        raise InvalidInput(f"{path} is for hosts with {bundle.contents.arch}, and this cluster's have {ARCH}")
    bundle.load(default_cache(), emit)
    versions = _other_versions(cluster, bundle, emit) | dict(cluster.settings.artifacts.versions.items())
    cluster = supplied(cluster, source="cache", images="depot", packages="depot", versions=versions)
    try:
        obtained(cluster, wanted_artifacts(cluster), emit)
    except ArtifactError as error:
        raise ArtifactError(
            f"{path} was made for another inventory: {error.message}",
            hint="make it again with this one: `kbootstrap bundle create -i INVENTORY`",
        ) from error
    return cluster


def _other_versions(cluster: Cluster, bundle: Bundle, emit: Sink) -> dict[str, Version]:
    """By project, the versions that a bundle of another release of kbootstrap has in place of today's defaults."""
    catalogue = load_catalogue()
    carried = grouped(bundle.contents.items, lambda item: (item.kind, item.name))
    pinned, found = {"kubernetes", *cluster.settings.artifacts.versions}, {}
    for ref in wanted_artifacts(cluster):
        versions = {item.version for item in carried.get((ref.kind, ref.name), ())}
        if versions and ref.version not in versions and (project := catalogue.project_of(ref)) not in pinned:
            found[project] = max(map(Version.parse, versions))
    if found:
        listed = ", ".join(f"{project} {version}" for project, version in found.items())
        emit(Note(f"the bundle has other versions than the defaults, and they are used: {listed}", level="warning"))
    return found
