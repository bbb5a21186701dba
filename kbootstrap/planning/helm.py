"""Helm on this machine: pull charts with the user's credentials, package chart directories and render templates."""

import json
import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from kbootstrap.errors import CommandFailed
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.charts import OCI, Chart
from kbootstrap.model.sections.registries import Registry
from kbootstrap.planning.artifacts import cluster_proxy, release_of
from kbootstrap.planning.local_commands import local_binary, run_local

_PLAIN_HTTP_ERROR = "server gave HTTP response to HTTPS client"
_MISSING_DEPENDENCIES_ERROR = "missing in charts/ directory"


@dataclass(frozen=True, slots=True)
class Helm:
    """Runs a Helm binary on this machine.

    `environment` holds the HTTP proxy variables, which are added to the user's environment.
    """

    binary: Path
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)

    def pull(self, chart: Chart, directory: Path, registry: Registry | None = None, *, plain: bool = False) -> Path:
        """Download a remote chart and return its archive. `registry` is the inventory's entry for its registry.

        With `plain`, that registry has no TLS. Raises CommandFailed.
        """
        reference = (*self._locate(chart), f"--version={chart.version}")
        hint = f"`helm pull {' '.join(reference)}` must work on this machine: Helm uses your own credentials"
        arguments = ("pull", *reference, f"--destination={directory}")
        try:
            self._run(*arguments, *(["--plain-http"] if plain else _tls_options(registry)), hint=hint)
        except CommandFailed as error:
            if registry is None or not registry.insecure or _PLAIN_HTTP_ERROR not in error.message:
                raise
            self._run(*arguments, "--plain-http", hint=hint)
        return next(directory.glob("*.tgz"))

    def package(self, chart: Path, directory: Path) -> Path:
        """Package a chart directory and return the archive. Raises CommandFailed."""
        try:
            self._run("package", str(chart), f"--destination={directory}")
        except CommandFailed as error:
            if _MISSING_DEPENDENCIES_ERROR not in error.message:
                raise
            hint = f"`helm dependency build {shlex.quote(str(chart))}` downloads them"
            raise CommandFailed(error.message, hint=hint) from error
        return next(directory.glob("*.tgz"))

    def template(self, arguments: Sequence[str]) -> str:
        """Render a chart. Raises CommandFailed."""
        return self._run("template", *arguments, hint="change its values, or use another version of the chart")

    def _locate(self, chart: Chart) -> tuple[str, ...]:
        """Return the arguments that locate a chart. Prefers the user's repository name, which has the credentials."""
        if chart.repository is None:
            return (chart.chart,)
        address = chart.repository.rstrip("/")
        if address.startswith(OCI):
            return (f"{address}/{chart.chart}",)
        known = json.loads(self._run("repo", "list", "--output=json"))
        name = next((repo["name"] for repo in known if repo["url"].rstrip("/") == address), None)
        if name is None:
            return (chart.chart, f"--repo={address}")
        self._run("repo", "update", name)
        return (f"{name}/{chart.chart}",)

    def _run(self, command: str, *arguments: str, hint: str | None = None) -> str:
        environment = {**os.environ, **self.environment}
        return run_local(f"helm {command}", [str(self.binary), command, *arguments], environment=environment, hint=hint)


def local_helm(cluster: Cluster, emit: Sink) -> Helm:
    """Return Helm for this machine, with the inventory's HTTP proxy. Raises ArtifactError."""
    proxy = cluster_proxy(cluster)
    return Helm(local_binary(cluster, release_of(cluster).ref("helm"), emit), proxy.environment if proxy else {})


def _tls_options(registry: Registry | None) -> Iterator[str]:
    """Yield the TLS options for a registry whose certificate this machine does not trust."""
    if registry is not None and registry.insecure:
        yield "--insecure-skip-tls-verify"
    elif registry is not None and registry.ca_file is not None:
        yield f"--ca-file={registry.ca_file}"
