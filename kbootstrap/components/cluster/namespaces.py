"""Namespaces that the inventory names for a chart or for an entry of `manifests`: created first, and never deleted."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any
from urllib.parse import quote as quote_url

from kbootstrap.components.cluster.changes import NAMESPACE
from kbootstrap.components.cluster.chart_drift import MANAGER, as_applied
from kbootstrap.components.cluster.charts import Release
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.cluster.manifests import apply_objects
from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.api import ResponseTo
from kbootstrap.kube.requests import ApiRequest
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.model.sections.addons import enabled_addons
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.step import Change, Paths, fingerprint


def named_namespaces(ctx: HostContext) -> frozenset[str]:
    """The namespaces that the inventory names for its Helm charts (including add-ons') and its `manifests`."""
    settings = ctx.cluster.settings
    of_addons = (addon.addon.namespace for addon in enabled_addons(settings.addons) if addon.addon.chart)
    of_charts = (chart.namespace for chart in settings.charts.values())
    of_manifests = (source.namespace for source in settings.manifests.values())
    return frozenset(filter(None, (*of_addons, *of_charts, *of_manifests)))


def templated_namespaces(ctx: HostContext) -> dict[str, Object]:
    """The Namespace objects in the Helm releases to be installed or upgraded, marked so that Helm adopts them."""
    return {
        key.name: as_applied(item, step.key, namespaced=False)
        for step in ctx.charts
        if isinstance(step, Release)
        for key, item in step.after.items()
        if key[:2] == NAMESPACE
    }


def namespace_object(name: str) -> Object:
    """A Namespace with nothing but its name."""
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


@dataclass(frozen=True, slots=True)
class Namespaces:
    """Creates the `wanted` namespaces that are missing. They get no ownership label or record, so are never pruned."""

    wanted: Mapping[str, Object]

    def needs(self) -> Sequence[Fact[Any]]:
        return tuple(map(_request, self.wanted))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        missing = {name: item for name, item in self.wanted.items() if facts[_request(name)].status != HTTPStatus.OK}
        if not missing:
            return None
        return Change(
            title=f"create the namespace{'s' if len(missing) > 1 else ''} {', '.join(missing)}",
            script=joined(line for name, item in missing.items() for line in _create(name, item)),
            fingerprint=fingerprint("namespaces", *missing),
            diff="\n".join(f"create {ObjectKey.of(item)}" for item in missing.values()),
        )


def _request(name: str) -> ResponseTo:
    return ResponseTo(ApiRequest(f"/api/v1/namespaces/{quote_url(name, safe='')}"))


def _create(name: str, item: Object) -> Iterator[Script]:
    """Shell that creates a namespace unless it exists. It checks again: the API may have been down for the plan."""
    find = kubectl(sh(t"get namespace {name} --ignore-not-found --output=name"))
    yield sh(t'found=$({find})\nif [ -z "$found" ]; then')
    yield from apply_objects([item], MANAGER)  # Helm may go on to manage its fields
    yield sh(t"fi")
