"""The kinds that the API serves, their paths, and the requests for versions that a future release removes."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import quote

from kbootstrap.facts.kubernetes.api import ApiFact, all_items, all_ok
from kbootstrap.kube.requests import LIST_TIMEOUT, TEXT, ApiRequest, ApiResponse

AS_DISCOVERY = ",".join(
    f"application/json;as=APIGroupDiscoveryList;g=apidiscovery.k8s.io;v={version}" for version in ("v2", "v2beta1")
)
"""All groups with their versions and kinds in one response. Kubernetes 1.29 has only v2beta1, with the same fields."""


METRIC = "apiserver_requested_deprecated_apis"
_LABEL = re.compile(r'(\w+)="([^"]*)"')


class Resource(NamedTuple):
    """The API resource of a kind: its plural name, scope and `versions`, with the preferred version first."""

    plural: str
    namespaced: bool
    versions: tuple[str, ...]
    deletable: bool = True
    """Whether its objects can be listed and deleted, as the garbage collector requires. Metrics cannot."""

    def path(self, group: str, version: str = "", namespace: str = "") -> str:
        """Return the path of its objects, by default in all namespaces, and in the preferred version."""
        version = version if version in self.versions else self.versions[0]
        base = f"/apis/{group}/{version}" if group else f"/api/{version}"
        scope = f"/namespaces/{quote(namespace, safe='')}" if namespace and self.namespaced else ""
        return f"{base}{scope}/{self.plural}"


@dataclass(frozen=True, slots=True)
class Resources(ApiFact[Mapping[tuple[str, str], Resource] | None]):
    """The kinds that the API serves, by group and kind; None if it does not respond."""

    requests = (ApiRequest("/api", accept=AS_DISCOVERY), ApiRequest("/apis", accept=AS_DISCOVERY))

    def value(self, responses: Sequence[ApiResponse]) -> Mapping[tuple[str, str], Resource] | None:
        if not all_ok(responses):
            return None
        resources: dict[tuple[str, str], Resource] = {}
        for group in all_items(responses):
            for version in group.get("versions") or ():
                for entry in version.get("resources") or ():
                    key = (group.get("metadata", {}).get("name", ""), entry.get("responseKind", {}).get("kind", ""))
                    versions = (*(resources[key].versions if key in resources else ()), version["version"])
                    deletable = {"list", "delete"} <= {*(entry.get("verbs") or ())}
                    resources[key] = Resource(entry["resource"], entry["scope"] == "Namespaced", versions, deletable)
        return resources


@dataclass(frozen=True, slots=True, order=True)
class DeprecatedRequest:
    """A deprecated API requested since the apiserver started; `removed` is the release that removes it, e.g. `1.37`."""

    group: str
    version: str
    resource: str
    removed: str

    def __str__(self) -> str:
        return f"{self.resource} in {self.group + '/' if self.group else ''}{self.version}, removed in {self.removed}"


@dataclass(frozen=True, slots=True)
class DeprecatedRequests(ApiFact[tuple[DeprecatedRequest, ...]]):
    """Deprecated API requests in the metrics of the apiserver at the URL `server`; empty if it does not respond."""

    server: str

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return (ApiRequest("/metrics", accept=TEXT, seconds=LIST_TIMEOUT, server=self.server),)

    def value(self, responses: Sequence[ApiResponse]) -> tuple[DeprecatedRequest, ...]:
        lines = (line for line in responses[0].text.splitlines() if line.startswith(f"{METRIC}{{"))
        rows = (dict(_LABEL.findall(line)) for line in lines)
        requests = {
            DeprecatedRequest(row["group"], row["version"], row["resource"], row["removed_release"])
            for row in rows
            if row.get("removed_release")
        }
        return tuple(sorted(requests))
