"""The CIDRs from which the API allocates Service addresses."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address
from typing import Any

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.kubernetes.api import AS_TABLE, items, parse_responses, request_script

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
    """All ServiceCIDRs and, while one is terminating, the Service (namespace/name) that owns each address."""

    cidrs: tuple[ServiceCidr, ...]
    owners: Mapping[IPv4Address, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ServiceCidrState(CommandFact[ServiceCidrs | None]):
    """The ServiceCIDRs in the API; None if it did not respond. Read on a control-plane host."""

    concurrent = True
    command = f"""\
ranges=$(
{request_script([_SERVICE_CIDRS])}) || exit 1
printf '%s\\n' "$ranges"
case $ranges in *'"deletionTimestamp"'*)
{request_script([_ADDRESSES], accept=AS_TABLE)};;
esac"""

    def value(self, output: bytes) -> ServiceCidrs | None:
        responses = {response.get("kind"): response for response in parse_responses(output)}
        if "ServiceCIDRList" not in responses:
            return None
        rows = (row["cells"] for row in responses.get("Table", {}).get("rows") or ())
        return ServiceCidrs(
            cidrs=tuple(map(_parse_cidr, items(responses["ServiceCIDRList"]))),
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
