"""Whether the controllers act on changes. A leader renews its lease even if all its controllers are stuck."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from urllib.parse import quote

from kbootstrap.facts.kubernetes.api import (
    AS_TABLE,
    parse_responses,
)
from kbootstrap.facts.kubernetes.api_query import ApiQuery, Get, quick
from kbootstrap.facts.kubernetes.pending import STUCK_SECONDS


@dataclass(frozen=True, slots=True)
class IncompleteDeployments(ApiQuery[tuple[tuple[str, str], ...] | None]):
    """The namespace and name of each Deployment that lacks ready pods; None without an API response."""

    is_probe = True
    requests = quick("/apis/apps/v1/deployments?resourceVersion=0", accept=AS_TABLE)

    def value(self, output: bytes, now: datetime) -> tuple[tuple[str, str], ...] | None:
        if (table := next(parse_responses(output), None)) is None:
            return None
        rows = (row for row in table.get("rows") or () if len({*row["cells"][1].split("/")}) > 1)  # READY is "2/3"
        return tuple((row["object"]["metadata"]["namespace"], row["cells"][0]) for row in rows)


@dataclass(frozen=True, slots=True)
class IgnoredDeployments(ApiQuery[tuple[str, ...]]):
    """Those of `deployments`, as NAMESPACE/NAME, whose last change the controller has not observed in STUCK_SECONDS."""

    is_probe = True

    deployments: tuple[tuple[str, str], ...]

    @property
    def requests(self) -> Sequence[Get]:
        names = ((quote(namespace), quote(name)) for namespace, name in self.deployments)
        return quick(*(f"/apis/apps/v1/namespaces/{namespace}/deployments/{name}" for namespace, name in names))

    def value(self, output: bytes, now: datetime) -> tuple[str, ...]:
        ignored = (item["metadata"] for item in parse_responses(output) if _is_ignored(item, now))
        return tuple(f"{metadata['namespace']}/{metadata['name']}" for metadata in ignored)


def _is_ignored(deployment: Mapping[str, Any], now: datetime) -> bool:
    """`kubectl scale` leaves no time in `managedFields`. The controller's last write then is the only one known."""
    metadata = deployment["metadata"]
    if deployment.get("status", {}).get("observedGeneration", 0) >= metadata["generation"]:
        return False
    times = (entry.get("time", "") for entry in metadata.get("managedFields", ()))
    written = datetime.fromisoformat(max((*times, metadata["creationTimestamp"])))
    return (now - written).total_seconds() > STUCK_SECONDS
