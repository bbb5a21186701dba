"""Warnings about Ingresses that the add-on `traefik` does not serve as Kubernetes specifies."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.objects import Ingresses
from kbootstrap.grouping import grouped
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.objects.manifests import Object
from kbootstrap.model.sections.addons import ingress_controllers, settings_of

ADDON = "traefik"
_CLASS = "kubernetes.io/ingress.class"
_PRIORITY = "traefik.ingress.kubernetes.io/router.priority"


class _Route(NamedTuple):
    ingress: str
    controller: str
    host: str
    path: str
    is_exact: bool

    @property
    def priority(self) -> int:
        """The route's priority in Traefik: the length of its rule (pkg/provider/kubernetes/ingress, buildRule)."""
        prefix = self.path.rstrip("/")
        if self.is_exact:
            return len(f'Path("{self.path}")')
        return len(f'(Path("{prefix}") || PathPrefix("{prefix}/"))' if prefix else 'PathPrefix("/")')


def ingress_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `warn_of_ingresses` needs from a host."""
    return (Ingresses(),) if host == cluster.first_control_plane and settings_of(cluster.settings.addons, ADDON) else ()


def warn_of_ingresses(cluster: Cluster, facts: Mapping[str, Facts], emit: Sink) -> None:
    """Warn about Ingresses without a class, and about Exact paths that a Prefix path shadows."""
    ingresses = [item for facts in facts.values() for item in facts.get(Ingresses(), None) or ()]
    addons = cluster.settings.addons
    classless = [_name(item) for item in ingresses if not _class(item)]
    if classless and getattr(settings_of(addons, ADDON), "default_class", False):
        patch = f"""--patch '{{"spec": {{"ingressClassName": "{ADDON}"}}}}'"""
        text = f"Traefik does not serve Ingresses that were created without a class: {', '.join(classless)}"
        emit(Note(f"{text}. For each: kubectl -n NAMESPACE patch ingress NAME {patch}", level="warning"))
    routes = (route for item in ingresses if _class(item) in ingress_controllers(addons) for route in _routes(item))
    for same_host in grouped(routes, lambda route: (route.controller, route.host)).values():
        for exact, prefix in _shadowed_paths(same_host):
            text = f"{exact.ingress}: Traefik prefers the Prefix {prefix.path} to the Exact path {exact.path}"
            hint = f'move that path to an Ingress with the annotation {_PRIORITY}: "10000"'
            emit(Note(f"{text}: {hint}", level="warning"))


def _shadowed_paths(routes: Sequence[_Route]) -> Iterator[tuple[_Route, _Route]]:
    prefixes = {route.path.rstrip("/"): route for route in routes if not route.is_exact}
    for exact in (route for route in routes if route.is_exact):
        parts = exact.path.split("/")
        above = (prefixes.get("/".join(parts[:count])) for count in range(len(parts), 0, -1))
        if (prefix := next(filter(None, above), None)) and prefix.priority >= exact.priority:
            yield exact, prefix


def _routes(item: Object) -> Iterator[_Route]:
    """Yield a route for each path of an Ingress, or none if the Ingress sets a priority by annotation."""
    for rule in () if _PRIORITY in _annotations(item) else item["spec"].get("rules") or ():
        for path in (rule.get("http") or {}).get("paths") or ():
            is_exact = path["pathType"] == "Exact"
            yield _Route(_name(item), _class(item), rule.get("host", ""), path.get("path", "/"), is_exact)


def _name(item: Object) -> str:
    return f"{item['metadata']['namespace']}/{item['metadata']['name']}"


def _class(item: Object) -> str:
    return str(item["spec"].get("ingressClassName") or _annotations(item).get(_CLASS, ""))


def _annotations(item: Object) -> Mapping[str, str]:
    return item["metadata"].get("annotations") or {}
