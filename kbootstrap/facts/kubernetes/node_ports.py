"""The node ports allocated to Services."""

from collections.abc import Mapping
from dataclasses import dataclass

from kbootstrap.facts.kubernetes.api_query import ApiList, Get, Items


@dataclass(frozen=True, slots=True)
class NodePorts(ApiList[Mapping[int, str]]):
    """The Service (namespace/name) of each node port. Read on a control-plane host."""

    subject = "Services"
    requests = (Get("/api/v1/services"),)

    def from_items(self, listed: Items) -> Mapping[int, str]:
        owners: dict[int, str] = {}
        for service in listed:
            metadata, spec = service["metadata"], service["spec"]
            # The health check port comes from the same range.
            ports = (*(port.get("nodePort") for port in spec.get("ports", ())), spec.get("healthCheckNodePort"))
            owners |= dict.fromkeys(filter(None, ports), f"{metadata['namespace']}/{metadata['name']}")
        return owners
