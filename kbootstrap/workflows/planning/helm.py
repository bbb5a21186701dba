"""Helm on this machine: it fetches charts with its user's own logins, packs folders, and shows what charts make."""

import json
import os
import shlex
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from kbootstrap.errors import CommandFailed
from kbootstrap.model.charts import OCI, Chart
from kbootstrap.model.registries import Registry
from kbootstrap.workflows.planning.program import output_of

_SPEAKS_HTTP = "server gave HTTP response to HTTPS client"
_LACKS_DEPENDENCIES = "missing in charts/ directory"


@dataclass(frozen=True, slots=True)
class Helm:
    """The hosts' program, or the user's own where this machine is of another kind.

    `environment` is beside the user's own: the way through a proxy.
    """

    program: Path
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)

    def pull(self, chart: Chart, folder: Path, registry: Registry | None = None) -> Path:
        """The archive of a chart from elsewhere; `registry` is what the inventory says of who has it.

        Raises CommandFailed.
        """
        what = (*self._place(chart), f"--version={chart.version}")
        hint = f"`helm pull {' '.join(what)}` has to work on this machine: Helm uses your own logins"
        arguments = ("pull", *what, f"--destination={folder}")
        try:
            self._run(*arguments, *_trust(registry), hint=hint)
        except CommandFailed as error:
            if registry is None or not registry.insecure or _SPEAKS_HTTP not in error.message:
                raise
            self._run(*arguments, "--plain-http", hint=hint)
        return next(folder.glob("*.tgz"))

    def package(self, chart: Path, folder: Path) -> Path:
        """The archive of a chart in a folder. Raises CommandFailed."""
        try:
            self._run("package", str(chart), f"--destination={folder}")
        except CommandFailed as error:
            if _LACKS_DEPENDENCIES not in error.message:
                raise
            hint = f"`helm dependency build {shlex.quote(str(chart))}` downloads them"
            raise CommandFailed(error.message, hint=hint) from error
        return next(folder.glob("*.tgz"))

    def template(self, arguments: Sequence[str]) -> str:
        """What a chart makes. Raises CommandFailed."""
        return self._run("template", *arguments, hint="change its values, or take another version of the chart")

    def _place(self, chart: Chart) -> tuple[str, ...]:
        """Where a chart is: by the user's own name for its repository, where there is one, as a login goes with it."""
        if chart.repository is None:
            return (chart.chart,)
        address = chart.repository.rstrip("/")
        if address.startswith(OCI):
            return (f"{address}/{chart.chart}",)
        known = json.loads(self._run("repo", "list", "--output=json"))
        name = next((one["name"] for one in known if one["url"].rstrip("/") == address), None)
        if name is None:
            return (chart.chart, f"--repo={address}")
        self._run("repo", "update", name)
        return (f"{name}/{chart.chart}",)

    def _run(self, command: str, *arguments: str, hint: str | None = None) -> str:
        environment = {**os.environ, **self.environment}
        for program in filter(None, (str(self.program), shutil.which("helm"))):
            with suppress(OSError):
                line = [program, command, *arguments]
                return output_of(f"helm {command}", line, environment=environment, hint=hint)
        raise CommandFailed("the hosts' Helm does not run on this machine", hint="install Helm here, too")


def _trust(registry: Registry | None) -> Iterator[str]:
    """Options for a registry whose certificate this machine does not know."""
    if registry is not None and registry.insecure:
        yield "--insecure-skip-tls-verify"
    elif registry is not None and registry.ca_file is not None:
        yield f"--ca-file={registry.ca_file}"
