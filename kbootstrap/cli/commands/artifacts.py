"""`kbootstrap artifacts`: fill, list and verify the artifact cache."""

import json
from collections.abc import Iterable, Sequence
from dataclasses import replace
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from kbootstrap.artifacts.artifact import Architecture, Artifact, ArtifactKind, ArtifactRef, Origin
from kbootstrap.cli.arguments.options import Json, Wide, load, parse_version, print_note
from kbootstrap.cli.arguments.registration import CHANGES_PENDING, add_command
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import Advice, ArtifactError, InvalidInput, Unreachable
from kbootstrap.events import Note, Progress, Sink
from kbootstrap.formats import to_value
from kbootstrap.table import Column, Table
lazy from kbootstrap.artifacts.availability import Availability, check_availability, worst_of
lazy from kbootstrap.artifacts.catalogue import load_catalogue
lazy from kbootstrap.artifacts.http.failures import Unavailable
lazy from kbootstrap.artifacts.obtain import get_artifacts, jobs_for, mirror_paths
lazy from kbootstrap.artifacts.releases import ReleaseSet
lazy from kbootstrap.artifacts.source import SourceSettings
lazy from kbootstrap.artifacts.store.cache import CachedFile, default_cache
lazy from kbootstrap.layouts.catalogue import layout_of
lazy from kbootstrap.model.policy.minors import UNTESTED, is_next_minor
lazy from kbootstrap.model.sections.registries import DEFAULT_ENTRY, Registry
lazy from kbootstrap.operations.backup.install import foreign_artifacts
lazy from kbootstrap.planning import artifacts

_EXIT_CODES = {
    "ok": 0,
    "outdated": CHANGES_PENDING,
    "unknown": Unreachable.exit_code,
    "missing": ArtifactError.exit_code,
}
_ADVICE = {
    "outdated": "select newer patches with `cluster.kubernetes` and `artifacts.versions` in the inventory",
    "unknown": "check the network and HTTPS_PROXY, or try again later",
    "missing": "select a published version in the inventory; `artifacts addresses` lists what a mirror needs",
}
_STYLES = {"ok": "green", "outdated": "yellow", "unknown": "yellow", "missing": "red"}


class _System(StrEnum):
    LINUX = "linux"
    DARWIN = "darwin"


def register(app: typer.Typer) -> None:
    group = typer.Typer(name="artifacts", no_args_is_help=True)
    add_command(group, fetch, exits=(8,))
    add_command(group, addresses, exits=(8,))
    add_command(group, check, exits=tuple(_EXIT_CODES.values()))
    add_command(group, list_, "list")
    add_command(group, verify, exits=(8,))
    app.add_typer(group)


Names = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="NAME", help="Artifact, e.g. kubelet or etcd=3.6.15. Default: those of a cluster with default settings."
    ),
]
Kubernetes = Annotated[
    str | None, typer.Option("--kubernetes", "-k", help="Kubernetes version. Default: the newest tested.")
]
Mirror = Annotated[
    str | None, typer.Option(envvar="KBOOTSTRAP_MIRROR", help="Base URL of a mirror of the release files.")
]
Arch = Annotated[Architecture, typer.Option(help="CPU architecture of the hosts.")]
System = Annotated[_System, typer.Option("--os", help="darwin: binaries that kbootstrap runs on a Mac.")]


def fetch(
    names: Names = None,
    kubernetes: Kubernetes = None,
    inventory: Annotated[
        Path | None,
        typer.Option("--inventory", "-i", help="Use this inventory's versions, add-ons, mirrors and proxy."),
    ] = None,
    source: Annotated[Origin | None, typer.Option(help="Source of missing artifacts. Default: auto.")] = None,
    mirror: Mirror = None,
    registry_mirror: Annotated[
        str | None, typer.Option(envvar="KBOOTSTRAP_REGISTRY_MIRROR", help="URL of a mirror of the image registries.")
    ] = None,
    arch: Arch = Architecture.AMD64,
    system: System = _System.LINUX,
    as_json: Json = False,
) -> None:
    """Download or build artifacts."""
    console = Output()
    release, needed, settings = _defaults(inventory, kubernetes)
    wanted = _refs(release, names, system) if names or system != _System.LINUX else needed
    settings = replace(
        settings, origin=source or settings.origin, mirror=mirror or settings.mirror, arch=arch, os=system
    )
    if registry_mirror:
        settings = _with_registry_mirror(settings, registry_mirror)
    with show_progress(console, "artifacts fetch", json_lines=as_json) as emit:
        artifacts = _fetch(wanted, settings, emit)
    if as_json:
        console.print_json(json.dumps([_row(artifact) for artifact in artifacts.values()]))
    else:
        size = sum(artifact.size for artifact in artifacts.values())
        left = (
            f"; {len(wanted) - len(artifacts)} images are pulled by the hosts" if len(artifacts) < len(wanted) else ""
        )
        console.print(
            f"Kubernetes {release.kubernetes}: {pluralize(len(artifacts), 'artifact')}, "
            f"{size / 1e6:,.0f} MB in the cache{left}"
        )


def _defaults(
    inventory: Path | None, kubernetes: str | None
) -> tuple[ReleaseSet, Sequence[ArtifactRef], SourceSettings]:
    """The versions, the artifacts and the source of an inventory's cluster, or else those of every cluster."""
    if inventory is None:
        release = _release(kubernetes)
        return release, _refs(release, None), SourceSettings()
    cluster = load(inventory, local=False, files=False, foreign=True)
    cluster = replace(cluster, kubernetes=parse_version(kubernetes)) if kubernetes else cluster
    settings = artifacts.source_settings(cluster)
    if settings.origin is Origin.CACHE:  # this command fills that cache
        settings = replace(settings, origin=Origin.AUTO)
    if layout_of(cluster).tool:
        return (*foreign_artifacts(cluster, asks_hosts=not kubernetes), settings)
    return artifacts.release_of(cluster), tuple(dict.fromkeys(artifacts.wanted_artifacts(cluster))), settings


def _with_registry_mirror(settings: SourceSettings, url: str) -> SourceSettings:
    try:
        return replace(settings, registries={**settings.registries, DEFAULT_ENTRY: Registry(mirrors=(url,))})
    except ValueError:  # its message may contain a password
        raise InvalidInput("the registry mirror's URL is not valid", hint="use the form https://HOST/PATH") from None


def _fetch(wanted: Sequence[ArtifactRef], settings: SourceSettings, emit: Sink) -> dict[ArtifactRef, Artifact]:
    """Fetch the artifacts. With the source `release`, images that cannot be pulled are left to the hosts."""
    images = [ref for ref in wanted if ref.kind is ArtifactKind.IMAGE and settings.origin is Origin.RELEASE]
    artifacts = get_artifacts([ref for ref in wanted if ref not in images], settings, default_cache(), emit)
    try:
        artifacts |= get_artifacts(images, replace(settings, may_build=False), default_cache(), emit)
    except Unavailable as error:
        emit(Note(error.message, level="warning"))
    return artifacts


def addresses(
    names: Names = None, kubernetes: Kubernetes = None, arch: Arch = Architecture.AMD64, system: System = _System.LINUX
) -> None:
    """Print the URLs that a mirror must serve.

    These are the upstream URLs of the release files and their checksums.
    """
    for address in mirror_paths(_refs(_release(kubernetes), names, system), arch, system):
        typer.echo(f"https://{address}")


def check(
    names: Annotated[
        list[str] | None, typer.Argument(metavar="NAME", help="Artifact, e.g. kubelet or etcd=3.6.15. Default: all.")
    ] = None,
    kubernetes: Kubernetes = None,
    mirror: Mirror = None,
    arch: Arch = Architecture.AMD64,
    as_json: Json = False,
) -> None:
    """Check that the default versions are published.

    It reads no inventory: `outdated` compares a cluster's versions.
    Exits with 8 if something is missing, else with 4 if a server gave no clear response, else with 2 if a newer patch
    is published.
    """
    console, release = Output(), _release(kubernetes)
    wanted = _refs(release, names or list(release.entries))
    results = check_availability(wanted, SourceSettings(mirror=mirror, arch=arch))
    worst = worst_of(result.status for result in results)
    if as_json:
        console.print_json(json.dumps([{**to_value(result), "status": result.status} for result in results]))
    else:
        console.print(_availability_table(results))
        if worst in _ADVICE:
            console.print(f"next: {_ADVICE[worst]}")
        console.print("[dim]No inventory was read: `kbootstrap outdated` compares a cluster's versions.[/]")
    raise typer.Exit(_EXIT_CODES[worst])


def _availability_table(results: Iterable[Availability]) -> Table:
    table = Table("project", "version", "status", "newer patch", Column("detail", prose=True))
    for result in results:
        worst = (entry for entry in result.lookups if entry.status is result.status and entry.detail)
        detail = next((f"{entry.address}: {entry.detail}" for entry in worst), "")
        table.row(result.name, result.version, (result.status, _STYLES[result.status]), result.newer or "", detail)
    return table


def list_(wide: Wide = False, as_json: Json = False) -> None:
    """List the cached artifacts."""
    _print(default_cache().contents(), wide=wide, as_json=as_json)


def verify(wide: Wide = False, as_json: Json = False) -> None:
    """Verify cached files and delete corrupt ones."""
    with show_progress(Output(), "artifacts verify", json_lines=as_json) as emit:
        results = default_cache().verify(lambda artifact: emit(Progress(f"hashing {artifact.ref}", 0, artifact.size)))
    _print(results, wide=wide, as_json=as_json)
    damaged = [str(stored.artifact.ref) for stored in results if not stored.valid]
    if damaged:
        raise ArtifactError(
            f"cached artifacts deleted as corrupt: {', '.join(damaged)}",
            hint=Advice("run {} to fetch them again", "artifacts fetch"),
        )


def _release(kubernetes: str | None) -> ReleaseSet:
    catalogue = load_catalogue()
    version = parse_version(kubernetes) if kubernetes else catalogue.newest()
    if is_next_minor(version, catalogue.releases):  # there is no inventory that could allow it
        print_note(Note(UNTESTED.format(version=version), level="warning"))
    return catalogue.release(version, allow_next_minor=True)


def _refs(release: ReleaseSet, names: list[str] | None, system: str = "linux") -> tuple[ArtifactRef, ...]:
    """Resolve NAME or NAME=VERSION arguments. Default: those of a default cluster, or what is published for a Mac."""
    refs = []
    for name, equals, version in (argument.partition("=") for argument in names or ()):
        ref = release.ref(name)
        refs.append(replace(ref, version=str(parse_version(version))) if equals else ref)
    if not refs and system == "darwin":
        refs = [ref for ref in release.refs(*release.entries) if jobs_for([ref], "arm64", system)[0].download]
    return tuple(dict.fromkeys(refs)) or (*release.refs(), release.ref("kube-router"))


def show(stored: Iterable[CachedFile], console: Output, *, wide: bool = False) -> None:
    """Print a table of the cached artifacts."""
    columns = ("artifact", "version", Column("MB", right=True), Column("origin", drop=1), Column("sha256", drop=2))
    table = Table(*columns, wide=wide)
    for entry in stored:
        artifact = entry.artifact
        origin = entry.made_from if entry.valid else ("corrupt or missing", "red")
        table.row(artifact.ref.name, artifact.ref.version, f"{artifact.size / 1e6:,.1f}", origin, artifact.sha256)
    console.print(table)


def _print(contents: Iterable[CachedFile], *, wide: bool, as_json: bool) -> None:
    ordered = sorted(contents, key=lambda stored: (stored.artifact.ref.name, stored.artifact.ref.version))
    if as_json:
        values = [{**_row(entry.artifact), "made_from": entry.made_from, "sound": entry.valid} for entry in ordered]
        Output().print_json(json.dumps(values))
    else:
        show(ordered, Output(), wide=wide)


def _row(artifact: Artifact) -> dict[str, object]:
    return {
        "name": artifact.ref.name,
        "version": artifact.ref.version,
        "kind": artifact.ref.kind,
        "sha256": artifact.sha256,
        "size": artifact.size,
        "path": str(artifact.path),
        "reference": artifact.reference,
    }
