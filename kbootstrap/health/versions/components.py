"""The components beside Kubernetes whose versions an inventory selects, and the edits that select another."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import reduce

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.etcd_versions import patch_before_upgrade
from kbootstrap.model.sections.addons import EnabledAddon, enabled_addons, known_addons
from kbootstrap.model.sections.charts import Chart
from kbootstrap.model.versions import Version

CORE = ("etcd", "containerd", "runc")


@dataclass(frozen=True, slots=True)
class VersionedComponent:
    """A project of the catalog, or the chart of an add-on. `default` is its version in this release of kbootstrap."""

    name: str
    default: Version
    pin: Version | None = None
    addon: str = ""
    chart: Chart | None = None

    @property
    def wanted(self) -> Version:
        """The version that `up` installs."""
        return self.pin or self.default

    @property
    def location(self) -> tuple[str, ...]:
        """The inventory key of its pin."""
        return ("addons", self.addon, "version") if self.chart else ("artifacts", "versions", self.name)

    @property
    def is_local(self) -> bool:
        """Whether it is a local copy of a chart, which has its own version."""
        return self.chart is not None and not self.chart.is_remote

    def spell(self, version: Version) -> str:
        """Return a version as the inventory needs it: some charts have a leading `v`."""
        declared = known_addons()[self.addon].chart if self.chart else None
        return f"v{version}" if declared and str(declared.version).startswith("v") else str(version)

    def edits(self, installed: Version, target: Version) -> Iterator[str]:
        """Yield the inventory's edits from the installed version to another, each to be applied before the next.

        An empty one means that the inventory has the version already.
        """
        stops = [*self._stops(installed, target)]
        if self.is_local:
            versions = (*stops, self.spell(target)) if installed < target else ()
            yield from (f"replace the chart in `addons.{self.addon}.chart` with version {one}" for one in versions)
        elif target == self.wanted and not stops:
            yield from [""] * (installed != target)
        else:
            yield from (f"set `{self._line(stop)}`" for stop in stops)
            yield (
                f"remove `{'.'.join(self.location)}`"
                if target == self.default
                else f"set `{self._line(self.spell(target))}`"
            )

    def _stops(self, installed: Version, target: Version) -> Iterator[str]:
        """Yield the versions that may not be skipped on the way."""
        for minor in range(installed.minor, target.minor) if installed.major == target.major else ():
            at = max(installed, Version(installed.major, minor, 0))
            if self.name == "etcd" and (at < (needed := patch_before_upgrade(at)) or at != installed):
                yield str(max(needed, self.default) if self.default.series == at.series else needed)
            elif self.chart and known_addons()[self.addon].stepwise and at != installed:
                yield f"{at.series}.x"

    def _line(self, value: str) -> str:
        """Return the inventory's line that pins a version."""
        first, *others = self.location
        return f"{first}: " + reduce(lambda inner, key: f"{{{key}: {inner}}}", reversed(others), value)


def versioned_components(cluster: Cluster) -> list[VersionedComponent]:
    """Return etcd, containerd, runc, the parts of each enabled add-on, and whatever else the inventory pins."""
    defaults = load_catalogue().nearest(cluster.kubernetes).companions
    pins = {str(name): pin for name, pin in cluster.settings.artifacts.versions.items()}
    pins = {} if cluster.settings.managed_by else pins  # there, a pin of etcd only tells which version runs
    addons = [entry for entry in enabled_addons(cluster.settings.addons) if entry.name == entry.addon.name]
    entries = load_catalogue().entries()
    owners = dict.fromkeys(CORE, "")
    owners |= {entries[name].project: one.name for one in addons for name in (*one.addon.images, *one.addon.programs)}
    owners |= {name: "" for name in pins if name not in owners}
    projects = (
        VersionedComponent(name, Version.parse(defaults[name]), pins.get(name), addon) for name, addon in owners.items()
    )
    return [*projects, *filter(None, map(_of_chart, addons))]


def _of_chart(entry: EnabledAddon) -> VersionedComponent | None:
    if entry.addon.chart is None or (default := Version.search(entry.addon.chart.version or "")) is None:
        return None
    pin = Version.search(dict(entry.settings)["version"] or "")
    return VersionedComponent(entry.name, default, pin, entry.name, entry.chart)
