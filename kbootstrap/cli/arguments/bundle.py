"""Options that select the artifact source, for commands that copy artifacts to hosts."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.output import Output
lazy from kbootstrap.artifacts.bundles.signature import read_public_keys
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.operations.bundles.use import use_bundle

BUNDLE_VARIABLE = "KBOOTSTRAP_BUNDLE"
Signer = Annotated[
    Path | None,
    typer.Option("--signer", envvar="KBOOTSTRAP_SIGNER", help="Require a bundle signed by a key in this .pub file."),
]


@dataclass(frozen=True, slots=True)
class BundleOptions:
    """The `--bundle` and `--signer` options: an air-gap bundle, and the public keys trusted to sign it."""

    bundle: Annotated[
        Path | None,
        typer.Option("--bundle", envvar=BUNDLE_VARIABLE, help="Use only this bundle, with no downloads (air gap)."),
    ] = None
    signer: Signer = None

    def apply_to(self, cluster: Cluster) -> Cluster:
        """Return the cluster set to use the bundle, if one is given. Raises InvalidInput, ArtifactError."""
        if self.bundle is None:
            return cluster
        trusted = read_public_keys(self.signer)
        with show_progress(Output(stderr=True), "load the bundle") as emit:
            return use_bundle(cluster, self.bundle, trusted, emit)
