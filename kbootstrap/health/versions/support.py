"""Warn, from the catalog alone, of versions that are outdated or near their end of life."""

import os
from collections.abc import Collection, Iterator
from dataclasses import replace
from datetime import UTC, date, datetime, timedelta

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.errors import Advice, InvalidInput, Problem
from kbootstrap.health.versions.components import versioned_components
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.minors import UPGRADE_KBOOTSTRAP
from kbootstrap.model.versions import Version

NOTICE = timedelta(days=90)
"""How long before its end of life a minor release is warned of."""
TODAY_VARIABLE = "KBOOTSTRAP_TODAY"
"""For tests: the date that ends of life are compared with."""
_SEE_OUTDATED = Advice("{} shows the steps", "outdated")
_KUBERNETES = ("cluster", "kubernetes")


def today() -> date:
    """Return the date that ends of life are compared with. Raises InvalidInput."""
    given = os.environ.get(TODAY_VARIABLE)
    try:
        return date.fromisoformat(given) if given else datetime.now(UTC).date()
    except ValueError:
        raise InvalidInput(f"{TODAY_VARIABLE} is not a date: {given!r}", hint="unset it, or use YYYY-MM-DD") from None


def is_ending(end: date | None) -> bool:
    """Whether an end of life is near or past."""
    return end is not None and end - NOTICE <= today()


def later_releases(version: Version) -> list[Version]:
    """Return the newest tested patch of each later minor release of Kubernetes."""
    newest = (Version.parse(release.newest) for release in load_catalogue().releases.values())
    return sorted(other for other in newest if other > version and other.series != version.series)


def upgrade_advice(cluster: Cluster, target: Version | str) -> Advice:
    """Return how the tool that manages the cluster upgrades Kubernetes."""
    if tool := cluster.settings.managed_by:
        return Advice(f"upgrade to {target} with {tool}, and set `cluster.kubernetes` to it")
    return Advice("run {}", f"upgrade --to {target}")


def next_minor(version: Version) -> Version | str | None:
    """Return the next minor release's newest tested patch; `1.33.x` before the catalog's first, None after its last."""
    later, series = later_releases(version), replace(version, minor=version.minor + 1).series
    return None if not later else later[0] if later[0].series == series else f"{series}.x"


def version_warnings(cluster: Cluster, running: Collection[Version] = ()) -> list[Problem]:
    """Return the warnings about the inventory's versions. `running` has the cluster's Kubernetes versions, if known."""
    problems = (*_kubernetes(cluster, running), *_pins(cluster), *_ipvs(cluster))
    return [replace(problem, warning=True) for problem in problems]


def _kubernetes(cluster: Cluster, running: Collection[Version]) -> Iterator[Problem]:
    catalogue, version = load_catalogue(), min(running, default=cluster.kubernetes)

    def problem(what: str, target: Version | str | None, *, code: str) -> Problem:
        if not running:  # the inventory may be older than the cluster, and `upgrade --to` would downgrade that
            advice = _SEE_OUTDATED + (f"; for a new cluster, use {target}" if isinstance(target, Version) else "")
        elif (newest := max(running)).series != version.series or (isinstance(target, Version) and target < newest):
            advice = upgrade_advice(cluster, newest)
        else:
            advice = upgrade_advice(cluster, target) if target else Advice(UPGRADE_KBOOTSTRAP)
        return Problem(what, hint=advice, code=code, where="Kubernetes", location=_KUBERNETES)

    if (end := catalogue.end_of("kubernetes", version)) and is_ending(end):
        fixes = "has had no security fixes since" if end < today() else "gets security fixes only until"
        what = f"{version.series} {fixes} its end of life on {end}"
        yield problem(what, next_minor(version), code="version-end-of-life")
    if (release := catalogue.releases.get(version.series)) and version < (tested := Version.parse(release.newest)):
        yield problem(f"{version} lacks the fixes of the patch release {tested}", tested, code="version-outdated")


def _pins(cluster: Cluster) -> Iterator[Problem]:
    for component in versioned_components(cluster):
        if component.pin and component.pin < component.default:
            what = f"is pinned to {component.pin}, which is older than the default, {component.default}"
            advice = "remove the pin: " + _SEE_OUTDATED
            yield Problem(what, hint=advice, code="pin-outdated", where=component.name, location=component.location)


def _ipvs(cluster: Cluster) -> Iterator[Problem]:
    """Source of the versions: KEP-5495."""
    if cluster.settings.kube_proxy.mode == "ipvs" and not cluster.settings.managed_by:
        what = "the mode ipvs is deprecated: Kubernetes 1.40 disables it by default, and 1.43 removes it"
        advice = Advice("set `kube_proxy: {mode: nftables}`, and run {}, which switches one node at a time", "up")
        yield Problem(what, hint=advice, code="mode-deprecated", where="kube-proxy", location=("kube_proxy", "mode"))
