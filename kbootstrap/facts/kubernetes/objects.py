"""API objects read from a control-plane host: expected objects, and all Ingresses."""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from kbootstrap.facts.kubernetes.api import list_path, parse_responses
from kbootstrap.facts.kubernetes.api_query import ApiList, ApiQuery, Get, Items, quick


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
class ExpectedObjects(ApiQuery[ObjectStates]):
    """The objects at the API `paths`. Read on a control-plane host."""

    is_probe = True

    paths: tuple[str, ...]

    @property
    def requests(self) -> Sequence[Get]:
        return quick(*self.paths)

    def value(self, output: bytes, now: datetime) -> ObjectStates:
        return ObjectStates(tuple(item for item in parse_responses(output) if "metadata" in item), not_found(output))


def not_found(output: bytes) -> tuple[str, ...]:
    """Return the objects, as RESOURCE/NAME, of which responses say that they do not exist."""
    missing = []
    for line in output.splitlines():
        with suppress(ValueError, LookupError, TypeError):
            status = json.loads(line)
            if (status["kind"], status["reason"]) == ("Status", "NotFound"):
                missing.append(f"{status['details']['kind']}/{status['details']['name']}")
    return tuple(missing)


@dataclass(frozen=True, slots=True)
class Ingresses(ApiList[Items]):
    """All Ingress objects. Read on a control-plane host."""

    subject = "Ingresses"
    requests = (Get("/apis/networking.k8s.io/v1/ingresses"),)

    def from_items(self, listed: Items) -> Items:
        return listed
