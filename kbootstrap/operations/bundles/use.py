"""Provide all artifacts for a cluster from a bundle, without network access."""

from collections.abc import Sequence
from pathlib import Path

from kbootstrap.artifacts.bundles.former_packages import unpack_former_packages
from kbootstrap.artifacts.bundles.reading import Bundle, open_bundle
from kbootstrap.artifacts.bundles.signature import verify_signature
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.components.cluster import policy_default
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Note, Sink
from kbootstrap.grouping import grouped
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.versions import Version
from kbootstrap.planning.artifacts import fetch_artifacts, wanted_artifacts, with_artifact_settings
from kbootstrap.planning.auth_image import dispensable_images


def open_verified(path: Path, trusted: Sequence[str], emit: Sink) -> Bundle:
    """Open a bundle and verify its signature, if any. A signature is required if `trusted` lists public keys.

    Raises InvalidInput, ArtifactError.
    """
    bundle = open_bundle(path)
    if bundle.signature is None:
        if trusted:
            raise ArtifactError(f"{path} is not signed", hint="`kbootstrap bundle create --sign KEY` signs it")
        return bundle
    try:
        signer = verify_signature(bundle.manifest_bytes, bundle.signature, trusted)
    except ArtifactError as error:
        raise ArtifactError(f"{path}: {error.message}", output=error.output, hint=error.hint) from error
    emit(Note(f"{path.name} is signed by {signer}"))
    return bundle


def load_bundle(bundle: Bundle, emit: Sink) -> None:
    """Copy a bundle's artifacts into the cache. Raises ArtifactError."""
    bundle.load(default_cache(), emit)
    unpack_former_packages(bundle.contents, default_cache(), emit)


def use_bundle(cluster: Cluster, path: Path, trusted: Sequence[str], emit: Sink) -> Cluster:
    """Load a bundle into the cache and return the cluster configured to use only its artifacts.

    Raises InvalidInput and ArtifactError, also if the bundle lacks an artifact. The planner can do without
    kube-router where that is only a default, and without the image of the stores' auth proxies.
    """
    bundle = open_verified(path, trusted, emit)
    load_bundle(bundle, emit)
    versions = _other_versions(cluster, bundle, emit) | dict(cluster.settings.artifacts.versions.items())
    cluster = with_artifact_settings(
        cluster, source="cache", images="control-machine", packages="control-machine", versions=versions
    )
    wanted = wanted_artifacts(policy_default.decline(cluster))
    required = [ref for ref in wanted if ref.name not in dispensable_images(cluster)]
    try:
        for arch in bundle.contents.architectures:
            fetch_artifacts(cluster, required, arch, emit)
    except ArtifactError as error:
        raise ArtifactError(
            f"{path} was created for a different inventory: {error.message}",
            hint="recreate the bundle with the current inventory: `kbootstrap bundle create -i INVENTORY`",
        ) from error
    return cluster


def _other_versions(cluster: Cluster, bundle: Bundle, emit: Sink) -> dict[str, Version]:
    """Return the bundle's version of each unpinned project, such as etcd, if it differs from this release's default."""
    catalogue = load_catalogue()
    bundled = grouped(bundle.contents.items, lambda item: (item.kind, item.name))
    pinned, overrides = {"kubernetes", *cluster.settings.artifacts.versions}, {}
    for ref in wanted_artifacts(cluster):
        versions = {item.version for item in bundled.get((ref.kind, ref.name), ())}
        if versions and ref.version not in versions and (project := catalogue.project_of(ref)) not in pinned:
            overrides[project] = max(map(Version.parse, versions))
    if overrides:
        listed = ", ".join(f"{project} {version}" for project, version in overrides.items())
        emit(Note(f"using the bundle's versions instead of the defaults: {listed}", level="warning"))
    return overrides
