"""Plan the Helm releases for the inventory's charts, and the changes they would make in the cluster."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

from kbootstrap.artifacts.store.cache import Cache, default_cache
from kbootstrap.components.cluster import addon_files
from kbootstrap.components.cluster.charts import Objects, PackedChart, Release, Uninstall
from kbootstrap.errors import Advice, CommandFailed, InvalidInput, Problem
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.kubernetes.nodes import UNINITIALIZED
from kbootstrap.facts.kubernetes.releases import (
    CHART_LABEL,
    DEPLOYED,
    ApiVersions,
    ReleaseKey,
    Revision,
    StoredRevisions,
    as_failed,
    decode_release,
    known_releases,
    latest_revisions,
)
from kbootstrap.masking.data import register_data
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.images import ImageName, images_in
from kbootstrap.model.objects.manifests import ObjectKey, rendered_objects
from kbootstrap.model.sections.addons import enabled_addons, known_addons
from kbootstrap.model.sections.charts import Chart
from kbootstrap.model.validation.chart_files import Archive, inline_values_text, read_archive, values_text
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.helm import Helm
from kbootstrap.planning.remote_charts import fetch_chart
from kbootstrap.private import private_dir
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection


def needs_helm(cluster: Cluster, facts: Mapping[str, Facts]) -> bool:
    """Whether the run needs Helm: the inventory or an add-on has a chart, or kbootstrap has installed a release."""
    of_addons = any(item.addon.chart for item in enabled_addons(cluster.settings.addons))
    return bool(cluster.settings.charts) or of_addons or any(item.entry for item in known_releases(facts))


@dataclass(frozen=True)
class ChartPlanner:
    """Plans the Helm installs, upgrades and uninstalls for all charts of a cluster.

    `connection` is to a host that can query the API, if any. `is_new_version` means that the Kubernetes version
    changes, so installed charts must support the new one too. `known` are the release revisions in the cluster.
    """

    cluster: Cluster
    known: tuple[Revision, ...]
    connection: Connection | None
    helm: Helm
    is_new_version: bool = False
    cache: Cache = field(default_factory=default_cache)
    addon_charts: Mapping[str, Chart] = field(default_factory=dict)

    def steps(self) -> tuple[Step, ...]:
        """Return the pending steps, uninstalls first to free their names. Raises InvalidInput with all problems."""
        charts = {**self.addon_charts, **self.cluster.settings.charts}
        wanted = {ReleaseKey(chart.namespace, name): chart for name, chart in charts.items()}
        releases: list[Release] = []
        problems: list[Problem] = []
        removed: dict[ReleaseKey, Objects | None] = {}
        for key in (*wanted, *(key for key, item in self._newest.items() if item.entry and key not in wanted)):
            try:
                if key in wanted:
                    releases += self._pending_release(key, wanted[key])
                else:
                    removed[key] = self._objects(self._newest[key]) if self.connection else None
            except InvalidInput as error:
                problems += error.problems
            except CommandFailed as error:
                section = "addons" if key.name in self.addon_charts else "charts"
                problems.append(Problem(f"{section}.{key.name}: {error.message}", hint=error.hint))
        if problems:
            raise InvalidInput("the inventory's charts cannot be installed", problems)
        releases.sort(key=lambda release: not _is_cloud_controller(self.cluster, release))
        return (*(Uninstall(key, before, tuple(releases)) for key, before in removed.items()), *releases)

    def images(self) -> Iterator[ImageName]:
        """Yield the images of all charts, including those of Helm hooks.

        Raises InvalidInput, CommandFailed.
        """
        for name, chart in {**self.addon_charts, **self.cluster.settings.charts}.items():
            packed = self._packed(ReleaseKey(chart.namespace, name), chart)
            yield from images_in(rendered_objects(self._render(packed, crds=False, hooks=True), _source(packed.key)))

    def _pending_release(self, key: ReleaseKey, chart: Chart) -> Iterator[Release]:
        """Yield the release if it needs an install or upgrade. Raises InvalidInput, CommandFailed."""
        current = self._newest.get(key)
        if current and current.is_installed and not current.entry:
            adopt = f"kubectl -n {key.namespace} label secret -l owner=helm,name={key.name} {CHART_LABEL}={key.name}"
            raise CommandFailed(f"the Helm release {key} was not installed by kbootstrap", hint=f"`{adopt}` adopts it")
        packed = self._packed(key, chart)
        if not packed.is_installed(current):
            self._require_next_minor(packed, current)
            yield self._release(packed, current)
        elif self.is_new_version:
            self._render(packed, crds=False)  # Helm refuses a chart whose `kubeVersion` excludes it

    def _require_next_minor(self, packed: PackedChart, current: Revision | None) -> None:
        """Raise CommandFailed if an add-on that moves one minor version at a time would skip one."""
        name = packed.key.name
        if current is None or name not in self.addon_charts or not known_addons()[name].stepwise:
            return
        installed = decode_release(self._stored.get(current, {})) or {}
        texts = (installed.get("chart", {}).get("metadata", {}).get("version", ""), packed.chart.version)
        old, new = (re.match(r"v?(\d+)\.(\d+)\.", text) for text in texts)
        if old and new and old[1] == new[1] and abs(step := int(new[2]) - int(old[2])) > 1:
            between = f"{old[1]}.{int(old[2]) + (1 if step > 0 else -1)}"
            raise CommandFailed(
                f"it cannot go from {texts[0]} to {texts[1]}: it supports only one minor version at a time",
                hint=Advice(f"set addons.{name}.version to the latest patch of {between}, and run {{}} first", "up"),
            )

    @cached_property
    def _newest(self) -> Mapping[ReleaseKey, Revision]:
        return latest_revisions(self.known)

    def _packed(self, key: ReleaseKey, chart: Chart) -> PackedChart:
        """Combine the chart's archive with its values. Raises InvalidInput, CommandFailed."""
        values = [values_text(file).encode() for file in chart.values_files]
        if chart.values:
            values.append(inline_values_text(chart.values).encode())
        return PackedChart(key, self._archive(chart), tuple(values), chart.wait, chart.timeout_seconds)

    def _archive(self, chart: Chart) -> Archive:
        """Fetch, read or package the chart's archive. Raises InvalidInput, CommandFailed."""
        if chart.is_remote:
            return read_archive(fetch_chart(chart, self.cluster, self.helm, self.cache).path)
        if not chart.path.is_dir():
            return read_archive(chart.path)
        with private_dir() as directory:
            return read_archive(self.helm.package(chart.path, directory))

    def _release(self, packed: PackedChart, current: Revision | None) -> Release:
        """Build the step that installs or upgrades a release. Raises InvalidInput, CommandFailed."""
        is_upgrade = current is not None and current.is_installed
        stuck = self._stored.get(current, {}) if current and current.is_stuck else {}
        return Release(
            packed,
            current,
            before=self._current_objects(packed.key),
            after=parse_objects(self._render(packed, crds=not is_upgrade, is_upgrade=is_upgrade), _source(packed.key)),
            stuck=as_failed(stuck) if decode_release(stuck) else None,
            is_known=self.connection is not None,
        )

    def _render(self, packed: PackedChart, *, crds: bool, hooks: bool = False, is_upgrade: bool = False) -> str:
        """Render the chart with its values. Results that depend on the cluster (`lookup`) are not available."""
        with private_dir() as directory:
            for name, content in packed.files.items():
                (directory / name).write_bytes(content)
            options = [*([] if hooks else ["--no-hooks"]), f"--kube-version={self.cluster.kubernetes}"]
            if is_upgrade:
                options.append("--is-upgrade")
            if (versions := self._api_facts.get(ApiVersions(), ())) is None:
                raise CommandFailed(
                    "the API did not list its versions, so it is unknown which objects the chart would have",
                    hint="run the command again when `kubectl api-versions` works",
                )
            if versions:
                options.append(f"--api-versions={','.join(versions)}")
            if crds:  # Helm installs CRDs only on the first install
                options.append("--include-crds")
            return self.helm.template((*packed.arguments(directory), *options))

    def _current_objects(self, key: ReleaseKey) -> Objects:
        """Return the objects that Helm upgrades from: those of the deployed revision, otherwise of the latest."""
        deployed = (item for item in self.known if item.key == key and item.status == DEPLOYED)
        revision = next(deployed, self._newest.get(key))
        return self._objects(revision) if revision and self.connection else {}

    def _objects(self, revision: Revision) -> Objects:
        """Return the objects of a Helm revision. Raises InvalidInput, or CommandFailed if its record is unreadable."""
        if not revision.is_installed:
            return {}
        content = decode_release(self._stored.get(revision, {}))
        if not content:
            raise CommandFailed(
                f"Helm's record of {revision.key} cannot be read, so it is unknown what would be deleted",
                hint="run the command again; if the record is damaged, Helm forgets that revision after"
                f" `kubectl -n {revision.key.namespace} delete secret {revision.secret}`",
            )
        register_data(content.get("config"))  # the former values, which a diff would show
        return parse_objects(content.get("manifest", ""), f"the Secret {revision.key.namespace}/{revision.secret}")

    @cached_property
    def _api_facts(self) -> Facts:
        """The cluster's Helm release revisions and served API versions, read only when a change is pending."""
        if self.connection is None:
            return Facts()
        return read_facts(self.connection, (self._revisions_fact, ApiVersions()))

    @cached_property
    def _revisions_fact(self) -> StoredRevisions:
        own = {item.key for item in self.known if item.entry}
        return StoredRevisions(tuple(item for item in self.known if item.key in own))

    @property
    def _stored(self) -> Mapping[Revision, Mapping[str, Any]]:
        return self._api_facts.get(self._revisions_fact, {})


def _source(key: ReleaseKey) -> str:
    return f"the output of `helm template` for {key}"


def parse_objects(manifest: str, source: str) -> Objects:
    """Parse the named objects in Helm's rendered output. Raises InvalidInput."""
    return {ObjectKey.of(item): item for item in rendered_objects(manifest, source) if "name" in item["metadata"]}


def _is_cloud_controller(cluster: Cluster, release: Release) -> bool:
    """Whether a release tolerates the taint of uninitialized nodes, which keeps the pods of all others pending."""
    is_external = any(cluster.settings_for(node).kubelet.flag("cloud-provider") == "external" for node in cluster.nodes)
    return is_external and UNINITIALIZED in str(release.after)


def addon_images(cluster: Cluster, helm: Helm, cache: Cache) -> tuple[ImageName, ...]:
    """Return the images of the add-ons' charts. Raises CommandFailed and InvalidInput."""
    without_own_charts = replace(cluster, settings=cluster.settings.model_copy(update={"charts": {}}))
    charts = addon_files.charts(cluster, release_of(cluster))
    planner = ChartPlanner(without_own_charts, (), None, helm, cache=cache, addon_charts=charts)
    return tuple(dict.fromkeys(planner.images()))
