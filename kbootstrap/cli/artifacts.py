"""`kbootstrap artifacts`: fills the cache, shows what is in it, checks it."""

import json
from collections.abc import Iterable
from dataclasses import asdict, replace
from typing import Annotated

import typer

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef
from kbootstrap.artifacts.availability import Availability, Status, check_availability, worst_of
from kbootstrap.artifacts.cache import Stored, default_cache
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.obtain import addresses as published
from kbootstrap.artifacts.obtain import obtain
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.artifacts.source import Origin, SourceSettings
from kbootstrap.cli.commands import CHANGES_PENDING, add
from kbootstrap.cli.console import watching
from kbootstrap.cli.options import Json, Wide
from kbootstrap.cli.output import Output
from kbootstrap.cli.words import counted
from kbootstrap.errors import ArtifactError, InvalidInput, Unreachable
from kbootstrap.events import Progress
from kbootstrap.model.versions import Version
from kbootstrap.table import Column, Table

_EXIT_CODES = {
    Status.OK: 0,
    Status.OUTDATED: CHANGES_PENDING,
    Status.UNKNOWN: Unreachable.exit_code,
    Status.MISSING: ArtifactError.exit_code,
}
_ADVICE = {
    Status.OUTDATED: "select newer patches with `cluster.kubernetes` and `artifacts.versions` in the inventory",
    Status.UNKNOWN: "check the network and HTTPS_PROXY, or try again later",
    Status.MISSING: "select a published version in the inventory; `artifacts addresses` lists what a mirror needs",
}
_STYLES = {Status.OK: "green", Status.OUTDATED: "yellow", Status.UNKNOWN: "yellow", Status.MISSING: "red"}


def register(app: typer.Typer) -> None:
    """Adds the commands."""
    group = typer.Typer(name="artifacts", help="Binaries and images on this machine.", no_args_is_help=True)
    add(group, fetch, exits=(8,))
    add(group, addresses, exits=(8,))
    add(group, check, exits=tuple(_EXIT_CODES.values()))
    add(group, list_, "list")
    add(group, verify, exits=(8,))
    app.add_typer(group)


Names = Annotated[
    list[str] | None,
    typer.Argument(metavar="NAME", help="Such as kubelet, or etcd=3.6.15. Default: what every cluster needs."),
]
Kubernetes = Annotated[
    str | None, typer.Option("--kubernetes", "-k", help="Version; without it the newest that was tried.")
]
Mirror = Annotated[str | None, typer.Option(help="Base address of a mirror of the release files.")]
Arch = Annotated[str, typer.Option(help="The hosts' processor: amd64 or arm64.")]


def fetch(
    names: Names = None,
    kubernetes: Kubernetes = None,
    source: Annotated[Origin, typer.Option(help="Where missing ones come from.")] = Origin.AUTO,
    mirror: Mirror = None,
    arch: Arch = "amd64",
    as_json: Json = False,
) -> None:
    """Gets artifacts, from releases or by building them."""
    console = Output()
    release = _release(kubernetes)
    wanted = _refs(release, names)
    settings = SourceSettings(origin=source, mirror=mirror, arch=arch)
    with watching(console, "artifacts fetch", json_lines=as_json) as emit:
        found = obtain(wanted, settings, default_cache(), emit)
    if as_json:
        console.print_json(json.dumps([_row(artifact) for artifact in found.values()]))
    else:
        size = sum(artifact.size for artifact in found.values())
        left = f"; {len(wanted) - len(found)} images are pulled by the hosts" if len(found) < len(wanted) else ""
        console.print(
            f"Kubernetes {release.kubernetes}: {counted(len(found), 'artifact')}, "
            f"{size / 1e6:,.0f} MB in the cache{left}"
        )


def addresses(names: Names = None, kubernetes: Kubernetes = None, arch: Arch = "amd64") -> None:
    """Prints what a mirror must have.

    These are the addresses where release files and their digests are published.
    """
    for address in published(_refs(_release(kubernetes), names), arch):
        typer.echo(f"https://{address}")


def check(
    names: Annotated[
        list[str] | None, typer.Argument(metavar="NAME", help="Such as kubelet, or etcd=3.6.15. Default: all.")
    ] = None,
    kubernetes: Kubernetes = None,
    mirror: Mirror = None,
    arch: Arch = "amd64",
    as_json: Json = False,
) -> None:
    """Checks that artifacts are published and up to date.

    Exits with 8 if something is missing, else with 4 if a server gave no clear response, else with 2 if a newer patch
    is published.
    """
    console, release = Output(), _release(kubernetes)
    wanted = _refs(release, names or list(release.entries))
    results = check_availability(wanted, SourceSettings(mirror=mirror, arch=arch))
    worst = worst_of(result.status for result in results)
    if as_json:
        console.print_json(json.dumps([{**asdict(result), "status": result.status} for result in results]))
    else:
        console.print(_availability_table(results))
        if worst is not Status.OK:
            console.print(f"next: {_ADVICE[worst]}")
    raise typer.Exit(_EXIT_CODES[worst])


def _availability_table(results: Iterable[Availability]) -> Table:
    table = Table("project", "version", "status", "newer patch", Column("detail", prose=True))
    for result in results:
        worst = (one for one in result.lookups if one.status is result.status and one.detail)
        detail = next((f"{one.address}: {one.detail}" for one in worst), "")
        table.row(result.name, result.version, (result.status, _STYLES[result.status]), result.newer or "", detail)
    return table


def list_(wide: Wide = False, as_json: Json = False) -> None:
    """Shows what is in the cache."""
    _print(default_cache().contents(), wide=wide, as_json=as_json)


def verify(wide: Wide = False, as_json: Json = False) -> None:
    """Hashes every file again, and drops the damaged ones."""
    with watching(Output(), "artifacts verify", json_lines=as_json) as emit:
        results = default_cache().verify(lambda artifact: emit(Progress(f"hashing {artifact.ref}", 0, artifact.size)))
    _print(results, wide=wide, as_json=as_json)
    damaged = [str(stored.artifact.ref) for stored in results if not stored.sound]
    if damaged:
        raise ArtifactError(
            f"damaged and dropped: {', '.join(damaged)}", hint="run `kbootstrap artifacts fetch` to get them anew"
        )


def _release(kubernetes: str | None) -> ReleaseSet:
    catalogue = load_catalogue()
    return catalogue.release(_version(kubernetes) if kubernetes else catalogue.newest())


def _refs(release: ReleaseSet, names: list[str] | None) -> tuple[ArtifactRef, ...]:
    """The artifacts for arguments of the form NAME or NAME=VERSION; without any, those of every cluster."""
    refs = []
    for name, equals, version in (argument.partition("=") for argument in names or ()):
        ref = release.ref(name)
        refs.append(replace(ref, version=str(_version(version))) if equals else ref)
    return tuple(dict.fromkeys(refs)) or release.refs()


def _version(text: str) -> Version:
    try:
        return Version.parse(text)
    except ValueError as error:
        raise InvalidInput(str(error)) from error


def show(stored: Iterable[Stored], console: Output, *, wide: bool = False) -> None:
    """Prints a row for each artifact."""
    columns = ("artifact", "version", Column("MB", right=True), Column("origin", drop=1), Column("sha256", drop=2))
    table = Table(*columns, wide=wide)
    for one in stored:
        artifact = one.artifact
        origin = one.made_from if one.sound else ("damaged or missing", "red")
        table.row(artifact.ref.name, artifact.ref.version, f"{artifact.size / 1e6:,.1f}", origin, artifact.sha256)
    console.print(table)


def _print(contents: Iterable[Stored], *, wide: bool, as_json: bool) -> None:
    ordered = sorted(contents, key=lambda stored: (stored.artifact.ref.name, stored.artifact.ref.version))
    if as_json:
        values = [{**_row(one.artifact), "made_from": one.made_from, "sound": one.sound} for one in ordered]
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
