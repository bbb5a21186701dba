"""API objects read from a control-plane host: expected objects, and all Ingresses."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.facts.kubernetes.api import ApiFact, ApiList, list_path
from kbootstrap.kube.requests import ApiRequest, ApiResponse, Items, quick


def object_path(manifest: Mapping[str, Any]) -> str:
    """Return the API path of an object of a built-in kind."""
    metadata = manifest["metadata"]
    group, _, resource = list_path(manifest["apiVersion"], manifest["kind"]).rpartition("/")
    namespace = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    return f"{group}{namespace}/{resource}/{metadata['name']}"


@dataclass(frozen=True, slots=True)
class ObjectStates:
    """Objects that exist, and those that are known not to, as RESOURCE/NAME. One without a response is in neither."""

    present: Items = field(default=(), repr=False)
    missing: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ExpectedObjects(ApiFact[ObjectStates]):
    """The objects at the API `paths`. Read on a control-plane host."""

    paths: tuple[str, ...]

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return quick(*self.paths)

    def value(self, responses: Sequence[ApiResponse]) -> ObjectStates:
        details = (response.body.get("details", {}) for response in responses if response.is_missing)
        missing = tuple(f"{detail['kind']}/{detail['name']}" for detail in details if "name" in detail)
        return ObjectStates(tuple(response.body for response in responses if response.ok), missing)


@dataclass(frozen=True, slots=True)
class Ingresses(ApiList[Items]):
    """All Ingress objects. Read on a control-plane host."""

    subject = "Ingresses"
    requests = (ApiRequest("/apis/networking.k8s.io/v1/ingresses"),)

    def from_items(self, listed: Items) -> Items:
        return listed
