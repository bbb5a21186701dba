"""What is due with the inventory's charts, and what it would change in the cluster."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from kbootstrap.artifacts.cache import Cache, default_cache
from kbootstrap.components.cluster.charts import Departure, Objects, Packed, Release
from kbootstrap.errors import CommandFailed, InvalidInput, Problem
from kbootstrap.facts.fact import Facts, read
from kbootstrap.facts.releases import (
    DEPLOYED,
    OWNER,
    ApiVersions,
    ReleaseKey,
    Revision,
    StoredRevisions,
    as_failed,
    content_of,
    known_releases,
    newest,
)
from kbootstrap.model.addons import chosen
from kbootstrap.model.chart_files import Archive, inline_values_text, read_archive, values_text
from kbootstrap.model.charts import Chart
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.images import ImageName, images_in
from kbootstrap.model.manifests import ObjectKey, rendered_objects
from kbootstrap.private import private_folder
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.planning.helm import Helm
from kbootstrap.workflows.planning.remote_charts import fetched


def needs_helm(cluster: Cluster, seen: Mapping[str, Facts]) -> bool:
    """Whether there are charts, or releases of charts that have left the inventory."""
    of_addons = any(one.addon.chart for one in chosen(cluster.settings.addons))
    return bool(cluster.settings.charts) or of_addons or any(one.entry for one in known_releases(seen))


@dataclass(frozen=True)
class Planning:
    """One look at all charts.

    `connection` is to a host that can ask the API, where there is one. With `is_new_version`, Kubernetes becomes
    another one, and charts that are installed have to fit it, too. `of_addons` are the charts that add-ons bring.
    """

    cluster: Cluster
    known: tuple[Revision, ...]
    connection: Connection | None
    helm: Helm
    is_new_version: bool = False
    cache: Cache = field(default_factory=default_cache)
    of_addons: Mapping[str, Chart] = field(default_factory=dict)

    def steps(self) -> tuple[Step, ...]:
        """What is due: first what leaves, as others may need its names. Raises InvalidInput with all that is wrong."""
        charts = {**self.of_addons, **self.cluster.settings.charts}
        wanted = {ReleaseKey(chart.namespace, name): chart for name, chart in charts.items()}
        releases: list[Release] = []
        problems: list[Problem] = []
        left: dict[ReleaseKey, Objects | None] = {}
        for key in (*wanted, *(key for key, one in self._newest.items() if one.entry and key not in wanted)):
            try:
                if key in wanted:
                    releases += self._due(key, wanted[key])
                else:
                    left[key] = self._objects(self._newest[key]) if self.connection else None
            except InvalidInput as error:
                problems += error.problems
            except CommandFailed as error:
                section = "addons" if key.name in self.of_addons else "charts"
                problems.append(Problem(f"{section}.{key.name}: {error.message}", hint=error.hint))
        if problems:
            raise InvalidInput("the inventory's charts cannot be installed; nothing was done", problems)
        return (*(Departure(key, before, tuple(releases)) for key, before in left.items()), *releases)

    def images(self) -> Iterator[ImageName]:
        """Those of all charts, also of what Helm runs before and after an installation.

        Raises InvalidInput, CommandFailed.
        """
        for name, chart in {**self.of_addons, **self.cluster.settings.charts}.items():
            packed = self._packed(ReleaseKey(chart.namespace, name), chart)
            yield from images_in(rendered_objects(self._made(packed, crds=False, hooks=True), _source(packed.key)))

    def _due(self, key: ReleaseKey, chart: Chart) -> Iterator[Release]:
        """Raises InvalidInput, CommandFailed."""
        there = self._newest.get(key)
        if there and there.is_there and not there.entry:
            take = f"kubectl -n {key.namespace} label secret -l owner=helm,name={key.name} {OWNER}={key.name}"
            raise CommandFailed(f"somebody else has installed {key}", hint=f"`{take}` takes it over")
        packed = self._packed(key, chart)
        if not packed.is_installed(there):
            yield self._release(packed, there)
        elif self.is_new_version:
            self._made(packed, crds=False)  # Helm refuses a chart whose `kubeVersion` excludes it

    @cached_property
    def _newest(self) -> Mapping[ReleaseKey, Revision]:
        return newest(self.known)

    def _packed(self, key: ReleaseKey, chart: Chart) -> Packed:
        """Raises InvalidInput, CommandFailed."""
        values = [values_text(file).encode() for file in chart.values_files]
        if chart.values:
            values.append(inline_values_text(chart.values).encode())
        return Packed(key, self._archive(chart), tuple(values), chart.wait, chart.timeout_seconds)

    def _archive(self, chart: Chart) -> Archive:
        """Raises InvalidInput, CommandFailed."""
        if chart.is_remote:
            return read_archive(fetched(chart, self.cluster, self.helm, self.cache).path)
        if not chart.path.is_dir():
            return read_archive(chart.path)
        with private_folder() as folder:
            return read_archive(self.helm.package(chart.path, folder))

    def _release(self, packed: Packed, there: Revision | None) -> Release:
        """Raises InvalidInput, CommandFailed."""
        is_upgrade = there is not None and there.is_there
        stuck = self._stored.get(there, {}) if there and there.is_stuck else {}
        return Release(
            packed,
            there,
            before=self._before(packed.key),
            after=objects(self._made(packed, crds=not is_upgrade, is_upgrade=is_upgrade), _source(packed.key)),
            stuck=as_failed(stuck) if content_of(stuck) else None,
            is_known=self.connection is not None,
        )

    def _made(self, packed: Packed, *, crds: bool, hooks: bool = False, is_upgrade: bool = False) -> str:
        """What the chart makes of its values, as far as that can be known without its release (`lookup`)."""
        with private_folder() as folder:
            for name, content in packed.files.items():
                (folder / name).write_bytes(content)
            options = [*([] if hooks else ["--no-hooks"]), f"--kube-version={self.cluster.kubernetes}"]
            if is_upgrade:
                options.append("--is-upgrade")
            if self._versions:
                options.append(f"--api-versions={','.join(self._versions)}")
            if crds:  # Helm installs them with the release, and never again
                options.append("--include-crds")
            return self.helm.template((*packed.arguments(folder), *options))

    def _before(self, key: ReleaseKey) -> Objects:
        """The objects that Helm upgrades from: those of the deployed revision, or else of the last one."""
        deployed = (one for one in self.known if one.key == key and one.status == DEPLOYED)
        revision = next(deployed, self._newest.get(key))
        return self._objects(revision) if revision and self.connection else {}

    def _objects(self, revision: Revision) -> Objects:
        """The objects of a revision. Raises InvalidInput, CommandFailed: unknown objects are not taken for none."""
        if not revision.is_there:
            return {}
        content = content_of(self._stored.get(revision, {}))
        if not content:
            raise CommandFailed(
                f"Helm's record of {revision.key} cannot be read, so it is unknown what would be deleted",
                hint="run the command again; if the record is damaged, Helm forgets that revision after"
                f" `kubectl -n {revision.key.namespace} delete secret {revision.secret}`",
            )
        return objects(content.get("manifest", ""), f"the Secret {revision.key.namespace}/{revision.secret}")

    @cached_property
    def _looked(self) -> Facts:
        """What is read only when something is due."""
        if self.connection is None:
            return Facts()
        return read(self.connection, (self._own, ApiVersions()))

    @cached_property
    def _own(self) -> StoredRevisions:
        own = {one.key for one in self.known if one.entry}
        return StoredRevisions(tuple(one for one in self.known if one.key in own))

    @property
    def _stored(self) -> Mapping[Revision, Mapping[str, Any]]:
        return self._looked.get(self._own, {})

    @property
    def _versions(self) -> Sequence[str]:
        return self._looked.get(ApiVersions(), ())


def _source(key: ReleaseKey) -> str:
    return f"the output of `helm template` for {key}"


def objects(manifest: str, source: str) -> Objects:
    """The named objects in what Helm has rendered. Raises InvalidInput."""
    return {ObjectKey.of(item): item for item in rendered_objects(manifest, source) if "name" in item["metadata"]}
