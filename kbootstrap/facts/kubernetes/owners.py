"""The objects that have owners, which the garbage collector deletes with them."""

from collections.abc import Sequence
from dataclasses import dataclass

from kbootstrap.facts.kubernetes.api import ApiFact
from kbootstrap.kube.requests import AS_METADATA, JSON, LIST_TIMEOUT, ApiRequest, ApiResponse, Items


@dataclass(frozen=True, slots=True)
class OwnedObjects(ApiFact[Items | None]):
    """The metadata of those objects in the list at `path` that have an owner; None if the list cannot be read."""

    path: str

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return (ApiRequest(self.path, accept=f"{AS_METADATA},{JSON}", seconds=LIST_TIMEOUT),)

    def value(self, responses: Sequence[ApiResponse]) -> Items | None:
        [response] = responses
        if not (response.ok or response.is_missing):  # its CRD may have just been deleted
            return None
        return [item["metadata"] for item in response.items if item["metadata"].get("ownerReferences")]
