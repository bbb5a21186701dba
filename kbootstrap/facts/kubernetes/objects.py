"""API objects read from a control-plane host: which expected objects are missing, and all Ingresses."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.kubernetes.api import list_path, request_script
from kbootstrap.facts.kubernetes.api_list import ApiList, Items
from kbootstrap.facts.kubernetes.nodes import STATUS_TIMEOUT


def object_path(manifest: Mapping[str, Any]) -> str:
    """Return the API path of an object of a built-in kind."""
    metadata = manifest["metadata"]
    group, _, resource = list_path(manifest["apiVersion"], manifest["kind"]).rpartition("/")
    namespace = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    return f"{group}{namespace}/{resource}/{metadata['name']}"


@dataclass(frozen=True, slots=True)
class MissingObjects(CommandFact[tuple[str, ...]]):
    """The objects among the API `paths` that do not exist, as RESOURCE/NAME. Read on a control-plane host."""

    concurrent = True

    paths: tuple[str, ...]

    @property
    def command(self) -> str:
        return request_script(self.paths, seconds=STATUS_TIMEOUT)

    def value(self, output: bytes) -> tuple[str, ...]:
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
    command = request_script(["/apis/networking.k8s.io/v1/ingresses"])

    def from_items(self, listed: Items) -> Items:
        return listed
