"""An API of fixed objects, against which steps are planned without a host."""

import re
from collections.abc import Collection, Mapping
from typing import Any

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.api import list_path
from kbootstrap.kube.requests import ApiRequest, ApiResponse
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.steps.step import Change
from tests.support.responses import failed, listing, ok

_METRICS = ("metrics.k8s.io/v1beta1", "PodMetrics")
_KINDS = (*(("v1", kind) for kind in ("Namespace", "PersistentVolumeClaim", "Pod", "Secret")), _METRICS)


def made(kind: str, name: str, api: str = "v1", *, metadata: Mapping[str, Any] | None = None, **more: object) -> Object:
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **more}


def owned(item: Object, *owners: Object) -> Object:
    references = [
        {"apiVersion": one["apiVersion"], "kind": one["kind"], "name": one["metadata"]["name"], "uid": _uid(one)}
        | {"controller": one is owners[0]}
        for one in owners
    ]
    return {**item, "metadata": {**item["metadata"], "ownerReferences": references}}


def _uid(item: Object) -> str:
    return f"uid of {ObjectKey.of(item)}"


class ObjectApi:
    """Serves `objects` in every namespace. Paths that end with one of `broken` fail, as do dry runs."""

    def __init__(self, *objects: Object, broken: Collection[str] = ()) -> None:
        self.broken, self.paths = (*broken, "podmetricses"), list[str]()
        self.kinds = {list_path(*kind): kind for kind in (*_KINDS, *((o["apiVersion"], o["kind"]) for o in objects))}
        self.objects: dict[str, dict[str, Object]] = {path: {} for path in self.kinds}
        for item in objects:
            stored = {**item, "metadata": {**item["metadata"], "uid": _uid(item)}}
            self.objects[list_path(item["apiVersion"], item["kind"])][item["metadata"]["name"]] = stored

    def facts(self, step: Any, known: Facts | None = None) -> Facts:
        """Gather what a step needs, as the planner does."""
        facts = known or Facts()
        more = [fact for fact in step.needs() if fact not in facts]
        while more := more or step.follow_up(facts):
            values = {fact: fact.value([*map(self._respond, fact.requests)]) for fact in dict.fromkeys(more)}
            facts, more = facts.merged(Facts(values)), []
        return facts

    def change(self, step: Any, known: Facts | None = None) -> Change:
        change = step.diff(self.facts(step, known), frozenset())
        assert change is not None
        return change

    def _respond(self, request: ApiRequest) -> ApiResponse:
        self.paths.append(request.path)
        path, _, query = re.sub("/namespaces/[^/]+/", "/", request.path).partition("?")
        if path.endswith(self.broken) or request.method != "GET":
            return failed(503)
        if path in ("/api", "/apis"):
            return listing(
                *(_discovery(*kind) for kind in self.kinds.values() if (kind[0] == "v1") == (path == "/api"))
            )
        if path in self.objects:
            label = query.removeprefix("labelSelector=").replace("%2F", "/")
            items = self.objects[path].values()
            return listing(*(item for item in items if not label or label in item["metadata"].get("labels", {})))
        collection, _, name = path.rpartition("/")
        return ok(item) if (item := self.objects.get(collection, {}).get(name)) else failed(404)


def _discovery(api_version: str, kind: str) -> Object:
    group, _, version = api_version.rpartition("/")
    resource = {
        "resource": list_path(api_version, kind).rpartition("/")[2],
        "responseKind": {"kind": kind},
        "scope": "Cluster" if kind in ("Namespace", "PersistentVolume", "CustomResourceDefinition") else "Namespaced",
        "verbs": ["get", "list"] if (api_version, kind) == _METRICS else ["delete", "get", "list", "watch"],
    }
    return {"metadata": {"name": group}, "versions": [{"version": version, "resources": [resource]}]}
