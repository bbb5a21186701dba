"""Lookup of single API objects during planning, without I/O of its own."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlencode

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.api import ResponseTo
from kbootstrap.facts.kubernetes.discovery import Resources
from kbootstrap.kube.requests import ApiRequest, ApiResponse
from kbootstrap.model.objects.manifests import DEFAULT_NAMESPACE, Object, ObjectKey

DRY_RUN_SECONDS = 40
"""A webhook may take up to 30 s."""


@dataclass(slots=True)
class Lookup:
    """Serves Kubernetes API responses from the facts in `seen`, and collects requests not yet made in `unread`.

    A step runs the same code for its follow-up facts and for its change. An unread request looks like one that got no
    response. `namespace` is the default for objects that name none.
    """

    seen: Facts
    namespace: str = DEFAULT_NAMESPACE
    unread: list[Fact[Any]] = field(default_factory=list)

    def get(self, item: Object) -> ApiResponse:
        """The API's response to a GET of `item`; status 404 if the object or its kind does not exist."""
        if path := self.path(item):
            return self.ask(ApiRequest(path))
        return ApiResponse(HTTPStatus.NOT_FOUND) if self.read(Resources(), None) else ApiResponse()

    def live(self, item: Object) -> Object | None:
        """The current state of `item` in the cluster; None if it does not exist or cannot be read."""
        response = self.get(item)
        return response.body if response.status == HTTPStatus.OK else None

    def dry_run(self, item: Object, manager: str) -> ApiResponse:
        """The result of a server-side apply to the live object, as a dry run."""
        if (path := self.path(item)) is None:
            return ApiResponse()
        query, body = f"{path}?dryRun=All&force=true&fieldManager={manager}", json.dumps(item, ensure_ascii=False)
        return self.ask(ApiRequest(query, "PATCH", body, "application/apply-patch+yaml", seconds=DRY_RUN_SECONDS))

    def path(self, item: Object) -> str | None:
        """The object's path in the API; None if its kind is not served, or that is unknown."""
        key = ObjectKey.of(item)
        resource = (self.read(Resources(), None) or {}).get((key.group, key.kind))
        if resource is None:
            return None
        namespace = item["metadata"].get("namespace") or self.namespace
        objects = resource.path(key.group, item["apiVersion"].rpartition("/")[2], namespace)
        return f"{objects}/{quote(key.name, safe='')}"

    def listed(self, api_version: str, kind: str, selector: str) -> Sequence[Object]:
        """The objects of a kind that match a label selector; none if that is unknown."""
        group, _, version = api_version.rpartition("/")
        resource = (self.read(Resources(), None) or {}).get((group, kind))
        if resource is None or version not in resource.versions:
            return ()
        response = self.ask(ApiRequest(f"{resource.path(group, version)}?{urlencode({'labelSelector': selector})}"))
        return [{"apiVersion": api_version, "kind": kind, **item} for item in response.items]

    def ask(self, request: ApiRequest) -> ApiResponse:
        """The response to a request."""
        return self.read(ResponseTo(request), ApiResponse())

    def read[T](self, fact: Fact[T], default: T) -> T:
        """The gathered value of `fact`. If it has not been gathered, add it to `unread` and return `default`."""
        if fact not in self.seen:
            self.unread.append(fact)
        return self.seen.get(fact, default)
