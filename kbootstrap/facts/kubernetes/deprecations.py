"""Requests for API versions that a future Kubernetes release removes, from apiserver metrics."""

import re
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact

METRIC = "apiserver_requested_deprecated_apis"
_LABEL = re.compile(r'(\w+)="([^"]*)"')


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
class DeprecatedRequests(CommandFact[tuple[DeprecatedRequest, ...]]):
    """Deprecated API requests in the metrics of the apiserver that `kubectl` targets; empty if it does not respond."""

    kubectl: str

    @property
    def command(self) -> str:
        return f"{self.kubectl} get --raw=/metrics | grep '^{METRIC}{{'"

    def value(self, output: bytes) -> tuple[DeprecatedRequest, ...]:
        rows = (dict(_LABEL.findall(line)) for line in output.decode(errors="replace").splitlines())
        requests = {
            DeprecatedRequest(row["group"], row["version"], row["resource"], row["removed_release"])
            for row in rows
            if row.get("removed_release")
        }
        return tuple(sorted(requests))
