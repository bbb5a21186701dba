"""What the API allocates to Services: addresses from CIDRs, and node ports."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address
from typing import Any

from kbootstrap.facts.kubernetes.api import ApiFact, ApiList
from kbootstrap.kube.requests import AS_TABLE, ApiRequest, ApiResponse, Items

MIGRATION_LABEL = "kbootstrap.io/services"
"""Label on objects that exist while old and new service CIDRs coexist. Its value is the new CIDR, with `-` for `/`."""

MOVED_FROM = "kbootstrap.io/moved-from"
"""Annotation on kbootstrap's ServiceCIDR: the former CIDRs from which the cluster's own Services have moved."""

DEFAULT = "kubernetes"
"""The ServiceCIDR that apiservers create from their flag if none of that name exists."""

_SERVICE_CIDRS = "/apis/networking.k8s.io/v1/servicecidrs"
_ADDRESSES = "/apis/networking.k8s.io/v1/ipaddresses?includeObject=None"


@dataclass(frozen=True, slots=True)
class ServiceCidr:
    """A ServiceCIDR object. One that is `terminating` allocates no addresses and is deleted once it is unused."""

    name: str
    cidr: str
    terminating: bool = False
    managed: bool = False
    moved_from: str = ""


@dataclass(frozen=True, slots=True)
class ServiceCidrs:
    """All ServiceCIDRs and, if they were read, the Service (namespace/name) that owns each address."""

    cidrs: tuple[ServiceCidr, ...]
    owners: Mapping[IPv4Address, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ServiceCidrState(ApiFact[ServiceCidrs | None]):
    """The ServiceCIDRs in the API; None if it did not respond. The owners are as many as the Services."""

    with_owners: bool = False

    @property
    def requests(self) -> Sequence[ApiRequest]:
        owners = ApiRequest(_ADDRESSES, accept=AS_TABLE)
        return (ApiRequest(_SERVICE_CIDRS), *([owners] if self.with_owners else []))

    def value(self, responses: Sequence[ApiResponse]) -> ServiceCidrs | None:
        cidrs, *tables = responses
        if not cidrs.ok:
            return None
        rows = (row["cells"] for table in tables for row in table.body.get("rows") or ())
        return ServiceCidrs(
            cidrs=tuple(map(_parse_cidr, cidrs.items)),
            owners={IPv4Address(address): owner.partition("/")[2] for address, owner, *_ in rows if ":" not in address},
        )


def _parse_cidr(item: Mapping[str, Any]) -> ServiceCidr:
    metadata = item["metadata"]
    return ServiceCidr(
        name=metadata["name"],
        cidr=",".join(item["spec"]["cidrs"]),
        terminating="deletionTimestamp" in metadata,
        managed=MIGRATION_LABEL in metadata.get("labels", {}),
        moved_from=metadata.get("annotations", {}).get(MOVED_FROM, ""),
    )


@dataclass(frozen=True, slots=True)
class NodePorts(ApiList[Mapping[int, str]]):
    """The Service (namespace/name) of each node port. Read on a control-plane host."""

    subject = "Services"
    requests = (ApiRequest("/api/v1/services"),)

    def from_items(self, listed: Items) -> Mapping[int, str]:
        owners: dict[int, str] = {}
        for service in listed:
            metadata, spec = service["metadata"], service["spec"]
            # The health check port comes from the same range.
            ports = (*(port.get("nodePort") for port in spec.get("ports", ())), spec.get("healthCheckNodePort"))
            owners |= dict.fromkeys(filter(None, ports), f"{metadata['namespace']}/{metadata['name']}")
        return owners
