"""Create an air-gap bundle with everything that an inventory needs."""

import os
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from importlib.metadata import version
from importlib.resources import files
from itertools import product
from pathlib import Path

from kbootstrap.artifacts import bundles
from kbootstrap.artifacts.artifact import MACHINES, Architecture, Artifact, ArtifactKind, with_architecture
from kbootstrap.artifacts.bundles import provide_python
from kbootstrap.artifacts.bundles.contents import BundleItem, BundleManifest
from kbootstrap.artifacts.bundles.licences import deb_license
from kbootstrap.artifacts.bundles.reading import Bundle
from kbootstrap.artifacts.bundles.sbom import render_sbom
from kbootstrap.artifacts.bundles.wheels import NAME, collect_wheels
from kbootstrap.artifacts.bundles.writing import write_bundle
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.deb.packages import fetch_packages
from kbootstrap.artifacts.deb.repositories import PACKAGES, file_name, package_index, repository_path
from kbootstrap.artifacts.deb.sources import read_os_release
from kbootstrap.artifacts.process import run_tool
from kbootstrap.artifacts.store.cache import Cache, default_cache
from kbootstrap.components.cluster import addon_files
from kbootstrap.components.host.packages import ALL
from kbootstrap.events import Note, Progress, Sink
from kbootstrap.grouping import grouped
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.versions import Version
from kbootstrap.operations.bundles.builder import BundleBuilder
from kbootstrap.planning.artifacts import cluster_proxy, fetch_artifacts, release_of, source_settings, wanted_artifacts
from kbootstrap.planning.charts import ChartPlanner, addon_images
from kbootstrap.planning.helm import local_helm
from kbootstrap.planning.images import fetch_image
from kbootstrap.planning.local_commands import local_binary
from kbootstrap.planning.manifests import fetch_manifest, load_user_objects
from kbootstrap.planning.registry_images import user_images
from kbootstrap.planning.remote_charts import fetch_chart

CONTROL_MACHINE = ("python3-venv", "openssh-client")
"""The OS packages that kbootstrap itself needs."""
INSTALLER = "install.sh"
PYTHON = "python"
"""The directory with `provide_python.py` and its packages."""
PYTHON_PACKAGES = "python-packages"
"""Where the cache keeps those packages."""
SBOM_FILE = "bill.cdx.json"
_NO_IMAGES = (
    "the images that your manifests and charts use are not in the bundle, as the inventory has no `registry` for them"
)
LOCK_SECONDS = 600.0
"""How long to wait for another process that is creating a bundle."""


@dataclass(frozen=True, slots=True)
class BundleOptions:
    """The options for creating a bundle.

    `kubernetes` lists the versions of an upgrade path, including the inventory's. `releases` lists the distribution
    releases of the hosts and the control machine (`bookworm`); the default is this machine's. Files contained in
    `since` are omitted. `key` is the signing key. `architectures` are those of the hosts and the control machine.
    """

    kubernetes: tuple[Version, ...] = ()
    releases: tuple[str, ...] = ()
    since: Bundle | None = None
    key: Path | None = None
    architectures: tuple[str, ...] = (Architecture.AMD64,)


def create_bundle(cluster: Cluster, options: BundleOptions, target: Path, emit: Sink) -> BundleManifest:
    """Write a bundle to `target`. Downloads completed before an interruption are reused.

    Raises ArtifactError, CommandFailed.
    """
    cache = default_cache()
    os_release = read_os_release()
    releases = options.releases or (os_release.get("VERSION_CODENAME", ""),)
    versions = tuple(sorted({cluster.kubernetes, *options.kubernetes}))
    clusters = [replace(cluster, kubernetes=version) for version in versions]
    architectures = options.architectures
    artifacts: dict[Artifact, str | None] = {}
    for variant in clusters:
        for artifact, arch in _fetch_all(variant, architectures, cache, emit):
            artifacts.setdefault(artifact, arch)  # an image that has only one platform is the same file for all
    packages = {key: _fetch_packages(cluster, *key, cache, emit) for key in product(releases, architectures)}
    with cache.work_directory("bundle", LOCK_SECONDS, lambda: emit(Progress(target.name, 0, None, "steps"))) as work:
        builder = BundleBuilder(grouped(cache.contents(), lambda stored: stored.artifact.sha256))
        for artifact, arch in artifacts.items():
            builder.add(_bundle_path(artifact, arch), artifact, _licence(artifact), arch)
        for (release, arch), debs in packages.items():
            directory = repository_path(release, arch)
            emit(Progress(f"packages for {release}", 0, None, "steps"))
            for deb in debs:
                builder.add(f"{directory}/{file_name(deb)}", deb, deb_license(deb.path), arch)
            builder.add_document(f"{directory}/{PACKAGES}", package_index(debs).encode(), work)
            emit(Progress(f"packages for {release}", 1, 1, "steps"))
        emit(Progress(NAME, 0, None, "steps"))
        _add_python(builder, architectures, cache, work)
        for wheel in collect_wheels(architectures, work):
            builder.add_wheel(wheel)
        emit(Progress(NAME, 1, 1, "steps"))
        builder.add_document(INSTALLER, files(bundles).joinpath(INSTALLER).read_bytes(), work)
        contents = BundleManifest(
            made_by=f"{NAME} {version(NAME)}",
            cluster=cluster.name,
            kubernetes=tuple(map(str, versions)),
            arch=",".join(architectures),
            releases=releases,
            since=options.since.digest if options.since else None,
            items=tuple(builder.items.values()),
        )
        builder.add_document(SBOM_FILE, render_sbom(contents, _modules(), os_release.get("ID", "")), work)
        contents = contents.model_copy(update={"items": _installer_first(builder.items.values())})
        return write_bundle(target, contents, _new_files(builder, options.since), work, emit, options.key)


def _fetch_all(
    cluster: Cluster, architectures: Sequence[str], cache: Cache, emit: Sink
) -> Iterator[tuple[Artifact, str | None]]:
    """Fetch all binaries, images and charts, including those that hosts would otherwise download.

    Each comes with its architecture, or with None if it suits all.
    """
    release = release_of(cluster)
    of_addons = addon_files.charts(cluster, release)
    charts = [*of_addons.values(), *cluster.settings.charts.values()]
    tools = [*(["helm"] if charts else []), *(["crane"] if cluster.settings.registry.on else [])]
    wanted = wanted_artifacts(cluster, *tools)
    artifacts = [
        (artifact, arch) for arch in architectures for artifact in fetch_artifacts(cluster, wanted, arch, emit).values()
    ]
    planning = None
    if charts:
        helm = local_helm(cluster, emit)
        yield from ((fetch_chart(chart, cluster, helm, cache), None) for chart in charts if chart.is_remote)
        planning = ChartPlanner(cluster, (), None, helm, cache=cache, addon_charts=of_addons)
        for name, arch in product(addon_images(cluster, helm, cache), architectures):
            artifacts.append((fetch_image(name, None, replace(source_settings(cluster), arch=arch), cache, emit), arch))
    yield from artifacts
    yield from (
        (fetch_manifest(name, source, cluster, cache), None)
        for name, source in cluster.settings.manifests.items()
        if source.url
    )
    if cluster.settings.registry.on:
        emit(Progress("images of manifests and charts", 0, None, "steps"))
        manifests = load_user_objects(cluster, cache, emit)
        sent = [artifact.reference for artifact, _ in artifacts if artifact.reference]
        images = user_images(
            cluster, manifests, planning, sent, architectures, cache, local_binary(cluster, release.ref("crane"), emit)
        )
        yield from ((image.archive, None) for image in images)
        emit(Progress("images of manifests and charts", 1, 1, "steps"))
    elif cluster.settings.manifests or cluster.settings.charts:
        emit(Note(_NO_IMAGES, level="warning"))


def _fetch_packages(cluster: Cluster, release: str, arch: str, cache: Cache, emit: Sink) -> tuple[Artifact, ...]:
    """Fetch all .deb packages that hosts and the control machine may need, down to libc: any may be missing there."""
    proxy = cluster_proxy(cluster)
    environment = proxy.environment if proxy else None
    own = {name for settings in cluster.all_settings for name in settings.host.packages}
    wanted = (*ALL, *CONTROL_MACHINE, *sorted(own))
    return fetch_packages(
        wanted, release=release, arch=arch, installed={}, cache=cache, emit=emit, environment=environment
    ).debs


def _bundle_path(artifact: Artifact, arch: str | None) -> str:
    name = with_architecture(f"{artifact.ref.name}-{artifact.ref.version}", arch)
    name = name.replace(":", "-")  # a digest, or a registry's port
    match artifact.ref.kind:
        case ArtifactKind.IMAGE:
            return f"images/{name}.tar.gz"
        case ArtifactKind.CHART:  # two repositories may have different charts with the same name
            return f"charts/{artifact.sha256[:8]}/{name}.tgz"
        case ArtifactKind.MANIFEST:
            return f"manifests/{artifact.sha256}.yaml"
        case _:
            return f"binaries/{name}.gz"


def _licence(artifact: Artifact) -> str | None:
    catalogue = load_catalogue()
    entry = catalogue.entries().get(artifact.ref.name)
    return catalogue.projects[entry.project].licence if entry and entry.kind is artifact.ref.kind else None


def _modules() -> dict[str, str]:
    """Return the Go module of each binary, keyed by binary name."""
    recipes = [project.go for project in load_catalogue().projects.values() if project.go]
    return {command: recipe.module for recipe in recipes for command in recipe.commands}


def _add_python(builder: BundleBuilder, architectures: Sequence[str], cache: Cache, work: Path) -> None:
    """Add what `install.sh` needs on a machine whose own Python is too old."""
    script, directory = Path(provide_python.__file__), cache.root / PYTHON_PACKAGES
    command = (sys.executable, "-I", str(script), "download", str(directory), *(MACHINES[one] for one in architectures))
    run_tool(command, work, os.environ, LOCK_SECONDS, subject=f"Python {provide_python.VERSION}", action="the download")
    for arch in architectures:
        for package in provide_python.packages_for(MACHINES[arch]):
            builder.add_conda_package(f"{PYTHON}/{package.path}", directory / package.path, package.licence, arch)
    for file in (script, provide_python.PACKAGES_LOCK, provide_python.CLIENT_LOCK):
        builder.add_document(f"{PYTHON}/{file.name}", file.read_bytes(), work)


def _installer_first(items: Iterable[BundleItem]) -> tuple[BundleItem, ...]:
    """Sort the installer's files, which are not for the cache, to the start of the bundle: it may be on a slow disk."""
    return tuple(sorted(items, key=lambda item: (item.kind != "document", bool(item.keys), item.path)))


def _new_files(builder: BundleBuilder, since: Bundle | None) -> Mapping[str, Path]:
    """Return the files to write to the bundle: all but those that the earlier bundle `since` put into the cache."""
    known = {item.sha256 for item in since.contents.items if item.keys} if since else set()
    return {path: file for path, file in builder.files.items() if builder.items[path].sha256 not in known}
