"""API objects read from a control-plane host: which expected objects are missing, and all Ingresses."""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from kbootstrap.facts.kubernetes.api import list_path
from kbootstrap.facts.kubernetes.api_query import ApiList, ApiQuery, Get, Items, quick


def object_path(manifest: Mapping[str, Any]) -> str:
    """Return the API path of an object of a built-in kind."""
    metadata = manifest["metadata"]
    group, _, resource = list_path(manifest["apiVersion"], manifest["kind"]).rpartition("/")
    namespace = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    return f"{group}{namespace}/{resource}/{metadata['name']}"


@dataclass(frozen=True, slots=True)
class MissingObjects(ApiQuery[tuple[str, ...]]):
    """The objects among the API `paths` that do not exist, as RESOURCE/NAME. Read on a control-plane host."""

    is_probe = True

    paths: tuple[str, ...]

    @property
    def requests(self) -> Sequence[Get]:
        return quick(*self.paths)

    def value(self, output: bytes, now: datetime) -> tuple[str, ...]:
        return not_found(output)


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
