"""Warn, from the catalog alone, of versions that are outdated or near their end of life."""

import os
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, date, datetime, timedelta
from functools import reduce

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


def version_warnings(cluster: Cluster, running: Version | None = None) -> list[Problem]:
    """Return the warnings about the inventory's versions. `running` is the cluster's Kubernetes, if that is known."""
    problems = (*_kubernetes(cluster, running), *_pins(cluster), *_ipvs(cluster))
    return [replace(problem, warning=True) for problem in problems]


def _kubernetes(cluster: Cluster, running: Version | None) -> Iterator[Problem]:
    catalogue, version = load_catalogue(), running or cluster.kubernetes

    def problem(what: str, target: Version | str | None, *, code: str) -> Problem:
        advice = upgrade_advice(cluster, target) if target else Advice(UPGRADE_KBOOTSTRAP)
        if target and running is None and not cluster.settings.managed_by:
            advice += "; for a new cluster, set that version here"
        return Problem(what, hint=advice, code=code, where="Kubernetes", location=_KUBERNETES)

    if (end := catalogue.end_of("kubernetes", version)) and is_ending(end):
        what = "has had no security fixes since" if end < today() else "gets security fixes only until"
        yield problem(
            f"{version.series} {what} its end of life on {end}", next_minor(version), code="version-end-of-life"
        )
    if (release := catalogue.releases.get(version.series)) and version < (newest := Version.parse(release.newest)):
        yield problem(f"{version} lacks the fixes of the patch release {newest}", newest, code="version-outdated")


def _pins(cluster: Cluster) -> Iterator[Problem]:
    for component in versioned_components(cluster):
        if component.pin and component.pin < component.default:
            advice = reduce(
                lambda first, then: first + "; then " + then, component.steps(component.pin, component.default)
            )
            what = f"is pinned to {component.pin}, which is older than the default, {component.default}"
            yield Problem(what, hint=advice, code="pin-outdated", where=component.name, location=component.location)


def _ipvs(cluster: Cluster) -> Iterator[Problem]:
    """Source of the versions: KEP-5495."""
    if cluster.settings.kube_proxy.mode == "ipvs" and not cluster.settings.managed_by:
        what = "the mode ipvs is deprecated: Kubernetes 1.40 disables it by default, and 1.43 removes it"
        advice = Advice("set `kube_proxy: {mode: nftables}`, and run {}, which switches one node at a time", "up")
        yield Problem(what, hint=advice, code="mode-deprecated", where="kube-proxy", location=("kube_proxy", "mode"))
