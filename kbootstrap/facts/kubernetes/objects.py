"""Whether objects exist in the API."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.fact import Single
from kbootstrap.facts.kubernetes.api import ask, collection
from kbootstrap.facts.kubernetes.nodes import ANSWER_SECONDS


def object_path(manifest: Mapping[str, Any]) -> str:
    """Return the API path of an object of a built-in kind."""
    metadata = manifest["metadata"]
    group, _, resource = collection(manifest["apiVersion"], manifest["kind"]).rpartition("/")
    namespace = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    return f"{group}{namespace}/{resource}/{metadata['name']}"


@dataclass(frozen=True, slots=True)
class MissingObjects(Single[tuple[str, ...]]):
    """The API `paths` that are not found, as RESOURCE/NAME. Read on a control-plane host."""

    waits = True

    paths: tuple[str, ...]

    @property
    def command(self) -> str:
        return ask(self.paths, seconds=ANSWER_SECONDS)

    def value(self, output: bytes) -> tuple[str, ...]:
        missing = []
        for line in output.splitlines():
            with suppress(ValueError, LookupError, TypeError):
                status = json.loads(line)
                if (status["kind"], status["reason"]) == ("Status", "NotFound"):
                    missing.append(f"{status['details']['kind']}/{status['details']['name']}")
        return tuple(missing)
