"""`bundle`: package everything a cluster needs in one file for air-gapped installs."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from kbootstrap.artifacts.artifact import Architecture
from kbootstrap.cli.arguments import options, output_kinds
from kbootstrap.cli.arguments.bundle import Signer
from kbootstrap.cli.arguments.registration import CHANGES_PENDING, add_command
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import InvalidInput
from kbootstrap.grouping import grouped
from kbootstrap.table import Column, Table
lazy from kbootstrap.artifacts.bundles.contents import BundleItem, BundleManifest
lazy from kbootstrap.artifacts.bundles.reading import open_bundle
lazy from kbootstrap.artifacts.bundles.signature import read_public_keys
lazy from kbootstrap.operations.bundles import create as workflow
lazy from kbootstrap.operations.bundles.use import load_bundle, open_verified

File = Annotated[Path, typer.Argument(metavar="BUNDLE", help="Bundle file.")]


def register(app: typer.Typer) -> None:
    group = typer.Typer(name="bundle", no_args_is_help=True)
    add_command(group, create, exits=(8,))
    add_command(group, show, exits=(8,))
    add_command(group, verify, exits=(8,))
    add_command(group, diff, exits=(CHANGES_PENDING, 8))
    add_command(group, load, exits=(8,))
    app.add_typer(group)


def create(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    out: Annotated[
        Path | None, typer.Option("--output", "-o", help="Default: CLUSTER-VERSION.bundle.", metavar="FILE")
    ] = None,
    kubernetes: Annotated[
        list[str] | None,
        typer.Option("--kubernetes", "-k", metavar="VERSION", help="Also include this upgrade version (repeatable)."),
    ] = None,
    release: Annotated[
        list[str] | None,
        typer.Option(
            "--release",
            metavar="CODENAME",
            help="Debian or Ubuntu release of the hosts, e.g. trixie (repeatable). Default: this machine's.",
        ),
    ] = None,
    arch: Annotated[
        list[Architecture] | None,
        typer.Option("--arch", help="Architecture of the hosts or the control machine (repeatable). Default: amd64."),
    ] = None,
    since: Annotated[
        Path | None, typer.Option("--since", metavar="BUNDLE", help="Omit files that are in this earlier bundle.")
    ] = None,
    sign: Annotated[
        Path | None, typer.Option("--sign", metavar="KEY", help="SSH key to sign with, e.g. ~/.ssh/id_ed25519.")
    ] = None,
    json_: options.Json = False,
) -> None:
    """Create a bundle with everything the inventory needs.

    The bundle contains kbootstrap and its Python dependencies, binaries, images, charts and OS packages.
    """
    cluster = options.load(inventory, local=False, strict=True)  # the SSH keys are on the air-gapped side
    versions = tuple(options.parse_version(text, "--kubernetes: ") for text in kubernetes or ())
    earlier, architectures = open_bundle(since) if since else None, tuple(sorted(set(arch or [Architecture.AMD64])))
    bundle_options = workflow.BundleOptions(versions, tuple(release or ()), earlier, sign, architectures)
    target = out or Path(f"{cluster.name}-{max((cluster.kubernetes, *versions))}.bundle")
    _check_target(target, since)
    if sign is not None and not sign.is_file():
        raise InvalidInput(f"the signing key {sign} does not exist")
    with show_progress(Output(stderr=True), f"bundle create {target}", json_lines=json_) as emit:
        contents = workflow.create_bundle(cluster, bundle_options, target, emit)
    if json_:
        typer.echo(contents.to_json().decode())
        return
    console = Output()
    files, megabytes = pluralize(len(contents.items), "file"), target.stat().st_size / 1e6
    console.print(f"{target}: {files}, {megabytes:,.0f} MB", markup=False)
    console.print(f"To install: tar -xf {target.name} install.sh && sh install.sh {target.name}", markup=False)


def _check_target(target: Path, since: Path | None) -> None:
    """Raise InvalidInput if a new bundle cannot be written to `target`, or would replace a file that is needed."""
    if not target.absolute().parent.is_dir():
        raise InvalidInput(f"the output directory {target.parent} does not exist")
    if not target.exists():
        return
    if not target.is_file():
        raise InvalidInput(f"{target} is not a regular file", hint="pass a file name to --output")
    if since is not None and target.samefile(since):
        raise InvalidInput(
            f"{target} is not replaced: the new bundle omits its files (--since), and so needs it",
            hint="choose another file name with --output",
        )
    output_kinds.require_replaceable(target, output_kinds.BUNDLE)


def show(bundle: File, wide: options.Wide = False, json_: options.Json = False) -> None:
    """List the contents of a bundle."""
    contents = open_bundle(bundle).contents
    if json_:
        typer.echo(contents.to_json().decode())
        return
    show_contents(contents, Output(), wide=wide)


def verify(bundle: File, signer: Signer = None) -> None:
    """Verify a bundle's signature and checksums."""
    trusted = read_public_keys(signer)
    with show_progress(Output(stderr=True), f"bundle verify {bundle}") as emit:
        opened = open_verified(bundle, trusted, emit)
        opened.check(emit)
    signed = "signed" if opened.signature else "not signed"
    files = pluralize(len(opened.contents.items), "file")
    Output().print(f"{bundle}: {files}, all intact; {signed}.", markup=False)


def diff(old: File, new: File, json_: options.Json = False) -> int:
    """Show the differences between two bundles.

    Exits with 2 if they differ, like `plan`.
    """
    before, after = (_files(open_bundle(path).contents) for path in (old, new))
    places = sorted(place for place in {*before, *after} if before.get(place) != after.get(place))
    rows = [(*place, *_difference(before.get(place, ()), after.get(place, ()))) for place in places]
    if json_:
        typer.echo(json.dumps([dict(zip(("kind", "name", "old", "new"), row, strict=True)) for row in rows]))
    else:
        show_difference(rows, Output())
    return CHANGES_PENDING if rows else 0


def load(bundle: File, signer: Signer = None) -> None:
    """Load a bundle into the artifact cache.

    Later runs then do not need `--bundle`.
    """
    trusted = read_public_keys(signer)
    with show_progress(Output(stderr=True), f"bundle load {bundle}") as emit:
        load_bundle(open_verified(bundle, trusted, emit), emit)
    Output().print(f"{bundle} is in the cache: `kbootstrap artifacts list` shows it.", markup=False)


def show_contents(contents: BundleManifest, console: Output, *, wide: bool = False) -> None:
    """Print what an air-gap bundle was made for, and a table of its files."""
    versions, releases = ", ".join(contents.kubernetes), ", ".join(contents.releases)
    console.print(f"Kubernetes {versions} for {contents.cluster}, on {releases} ({contents.arch}).", markup=False)
    table = Table("file", "version", "kind", Column("MB", right=True), Column("licence", drop=1), wide=wide)
    for item in contents.items:
        size = "earlier" if item.packed is None else f"{item.packed / 1e6:,.1f}"  # "earlier": in the --since bundle
        table.row(item.label, item.version, item.kind, size, item.licence or "")
    console.print(table)


def show_difference(rows: Sequence[tuple[str, str, str, str]], console: Output) -> None:
    """Print the differences between two bundles."""
    if not rows:
        console.print("The bundles contain the same files.")
        return
    table = Table("kind", "file", "old", "new")
    for row in rows:
        table.row(*row)
    console.print(table)


def _files(contents: BundleManifest) -> dict[tuple[str, str], list[BundleItem]]:
    """Group a bundle's files by kind and name, since each may have several versions. Skip generated documents."""
    return grouped((item for item in contents.items if item.kind != "document"), lambda item: (item.kind, item.label))


def _difference(old: Sequence[BundleItem], new: Sequence[BundleItem]) -> tuple[str, str]:
    """Return a file's versions in the old and the new bundle, with digest prefixes if the versions are equal."""
    before, after = (", ".join(item.version for item in items) for items in (old, new))
    if before == after:
        before, after = (", ".join(f"{item.version} ({item.sha256[:8]})" for item in items) for items in (old, new))
    return before, after
