"""The cluster's DNS in the API: its pods, a Service to query for, and the policies that name its former port."""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from ipaddress import IPv4Address
from typing import Any, NamedTuple, Self

from kbootstrap.facts.kubernetes.api import ApiFact, ApiList, all_ok
from kbootstrap.facts.kubernetes.discovery import Resource
from kbootstrap.facts.kubernetes.nodes import LOCAL_DNS
from kbootstrap.kube.requests import AS_METADATA, ApiRequest, ApiResponse, Items, quick
from kbootstrap.model.sections.dns import FORMER_PORT, PORT

SETTLED_SECONDS = 15
"""The age from which every DNS pod must know a Service, before scaling."""

_SLICES = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices"
_LABELED = "?labelSelector=k8s-app%3Dkube-dns"
_SERVICES = "/api/v1/services?fieldSelector=spec.clusterIP%21%3DNone%2Cspec.type%21%3DExternalName"


class DnsPods(NamedTuple):
    """The port of the ready DNS pods, and the address and the node of each."""

    port: int
    nodes: tuple[tuple[str, str], ...]


def _ready(endpoints: Iterable[Mapping[str, Any]]) -> tuple[tuple[str, str], ...]:
    return tuple((one["addresses"][0], one.get("nodeName", "")) for one in endpoints if one["conditions"].get("ready"))


@dataclass(frozen=True, slots=True)
class DnsEndpoints(ApiList[Mapping[int, DnsPods]]):
    """The pods of CoreDNS's Deployment, by IP version. While any serves the former port, all listen there."""

    subject = "the endpoints of CoreDNS"
    requests = quick(f"{_SLICES}?labelSelector=kubernetes.io%2Fservice-name%3Dkube-dns")

    def from_items(self, listed: Items) -> Mapping[int, DnsPods]:
        ports = {port["port"] for item in listed for port in item.get("ports") or ()}
        pods = {}
        for version in (4, 6):
            slices = (item for item in listed if item["addressType"] == f"IPv{version}")
            endpoints = (endpoint for item in slices for endpoint in item.get("endpoints") or ())
            central = (
                one for one in endpoints if not one.get("targetRef", {}).get("name", "").startswith(f"{LOCAL_DNS}-")
            )
            if ready := _ready(central):
                pods[version] = DnsPods(FORMER_PORT if FORMER_PORT in ports else PORT, ready)
        return pods


@dataclass(frozen=True, slots=True)
class LabeledDns(ApiFact[tuple[IPv4Address, DnsPods] | None]):
    """The address and the pods of the DNS Service under any name; None without a ready pod with IPv4.

    kubespray's is `coredns`. EndpointSlices inherit the labels of their Service.
    """

    requests = quick(f"/api/v1/namespaces/kube-system/services{_LABELED}", f"{_SLICES}{_LABELED}")

    def value(self, responses: Sequence[ApiResponse]) -> tuple[IPv4Address, DnsPods] | None:
        services = {
            item["metadata"]["name"]: IPv4Address(address)
            for item in responses[0].items
            for address in item["spec"].get("clusterIPs", ())
            if "." in address
        }
        for item in (item for item in responses[1].items if item["addressType"] == "IPv4"):
            service = services.get(item["metadata"]["labels"].get("kubernetes.io/service-name"))
            ports = [port["port"] for port in item.get("ports") or () if port["protocol"] == "UDP"]
            if service and ports and (ready := _ready(item.get("endpoints") or ())):
                return service, DnsPods(ports[0], ready)
        return None


@dataclass(frozen=True, slots=True)
class NewestService(ApiFact[str]):
    """NAME.NAMESPACE of the newest Service with a cluster IP that is `seconds` old; empty without a response."""

    requests = quick(_SERVICES, accept=AS_METADATA)

    seconds: int

    @property
    def batch(self) -> Hashable:
        """The list may be long, and must not end the batch of the other facts."""
        return NewestService

    def value(self, responses: Sequence[ApiResponse]) -> str:
        limit, services = responses[0].at - timedelta(seconds=self.seconds), responses[0].items
        created = (
            (datetime.fromisoformat(metadata["creationTimestamp"]), f"{metadata['name']}.{metadata['namespace']}")
            for metadata in (service["metadata"] for service in services)
        )
        return max((entry for entry in created if entry[0] < limit), default=(limit, ""))[1]


@dataclass(frozen=True, slots=True)
class FormerPortPolicies(ApiFact[tuple[str, ...] | None]):
    """The policies with a rule for port 1053 but not for 53, as `KIND NAMESPACE/NAME`; None if they cannot be listed.

    `lists` has the kind and the API path of each kind of policy.
    """

    lists: tuple[tuple[str, str], ...]

    @classmethod
    def among(cls, resources: Mapping[tuple[str, str], Resource]) -> Self:
        """Return the fact for all network policies, also those of network plugins, such as CiliumNetworkPolicy."""
        return cls(
            tuple(
                (kind, resource.path(group))
                for (group, kind), resource in sorted(resources.items())
                if resource.plural.endswith("networkpolicies")
            )
        )

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return [ApiRequest(path) for _, path in self.lists]

    def value(self, responses: Sequence[ApiResponse]) -> tuple[str, ...] | None:
        if not all_ok(responses):
            return None
        return tuple(
            f"{kind} " + "/".join(filter(None, (policy["metadata"].get("namespace"), policy["metadata"]["name"])))
            for (kind, _), response in zip(self.lists, responses, strict=True)
            for policy in response.items
            if any(_covers(ports, FORMER_PORT) and not _covers(ports, PORT) for ports in _port_lists(policy))
        )


def _port_lists(value: object) -> Iterator[list[object]]:
    """Yield each list named `ports`, at any depth."""
    if isinstance(value, Mapping):
        yield from [value["ports"]] if isinstance(value.get("ports"), list) else ()
        value = list(value.values())
    for inner in value if isinstance(value, list) else ():
        yield from _port_lists(inner)


def _covers(ports: list[object], number: int) -> bool:
    """Whether a list has a port, as a number, a range `FIRST:LAST`, or a mapping with `port` and maybe `endPort`."""
    for entry in ports:
        if isinstance(entry, Mapping):
            inner = entry.get("portNumber", entry)  # as in AdminNetworkPolicy
            first, last = str(inner.get("port")), str(inner.get("endPort") or "")
        else:
            first, _, last = str(entry).partition(":")
        if f"{first}{last}".isdecimal() and int(first) <= number <= int(last or first):
            return True
    return False
