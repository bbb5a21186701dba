"""Migration of Services to a new CIDR without downtime."""

from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import Any

from kbootstrap.components.cluster.addons import dns_service, is_first
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.cluster.manifests import APPLY_SECONDS, applied
from kbootstrap.components.site import Site
from kbootstrap.facts.fact import scaled
from kbootstrap.facts.kubernetes.service_cidrs import BESIDE, DEFAULT, MOVED_FROM, KnownServiceRanges, ServiceRanges
from kbootstrap.model.cluster import Cluster
from kbootstrap.render.renderer import render
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step

KNOWN_SECONDS = 5
"""Time for every kube-proxy to apply a change. It syncs its rules at most once per second (minSyncPeriod's default)."""

READY_SECONDS = 60
"""Timeout for the controller-manager to accept a ServiceCIDR, which may include a leader election."""

GONE_SECONDS = 60
"""Timeout for the former ServiceCIDR to be deleted, which takes 10 s (deletionGracePeriod), and for the apiservers,
which check every 10 s, to create their own (defaultservicecidr)."""


@dataclass(frozen=True, slots=True)
class _AddCidr:
    """Input of the script that adds the new CIDR. `api` and `dns` are their Service addresses, the new one first."""

    range: str
    former: tuple[str, ...]
    api: tuple[IPv4Address, ...]
    dns: tuple[IPv4Address, ...]
    apiserver: IPv4Address
    port: int
    dns_service: Mapping[str, Any]
    id: str
    kubectl: str = kubectl("", timeout=APPLY_SECONDS)
    apply: str = applied("-")
    beside: str = BESIDE
    default: str = DEFAULT
    moved_from: str = MOVED_FROM
    known_seconds: str = scaled(KNOWN_SECONDS)
    ready_seconds: str = scaled(READY_SECONDS)


@dataclass(frozen=True, slots=True)
class _RemoveFormerCidr:
    range: str
    kubectl: str = kubectl("", timeout=APPLY_SECONDS)
    beside: str = BESIDE
    default: str = DEFAULT
    tries: str = scaled(GONE_SECONDS)


def service_ranges(site: Site) -> list[Step]:
    """Give the API and DNS Services addresses in a new CIDR, alongside the former ones, if the CIDR has changed.

    Healthy when `kubectl get service --all-namespaces` shows `kubernetes` and `kube-dns` in the new CIDR.
    """
    if not is_first(site):
        return []
    cluster = site.cluster
    seen = site.facts.get(KnownServiceRanges(), None)
    if seen and is_beside(cluster, seen):
        return []
    range_, *former = map(str, cluster.service_ranges)
    if former:
        script = _AddCidr(
            range=range_,
            former=tuple(former),
            api=cluster.service_addresses,
            dns=cluster.dns_addresses,
            apiserver=site.host.address,
            port=cluster.settings.endpoint.port,
            dns_service=dns_service(site),
            id=range_.translate(str.maketrans("./", "--")),
        )
        return [_always(f"assign Service addresses from {range_}", "addons/services.sh.j2", script)]
    return (
        [_always("remove the former Service CIDR", "addons/former-services.sh.j2", _RemoveFormerCidr(range_))]
        if seen
        else []
    )


def is_beside(cluster: Cluster, seen: ServiceRanges) -> bool:
    """Whether the cluster's own Services have moved from the former CIDRs, or there are no former CIDRs."""
    ours = {one.range: one.moved_from for one in seen.ranges if one.ours and not one.leaving}
    range_, *former = map(str, cluster.service_ranges)
    return ours == ({range_: ",".join(former)} if former else {})


def _always(title: str, template: str, context: _AddCidr | _RemoveFormerCidr) -> Command:
    """A command that always runs, because the facts have already shown that it is needed."""
    return Command(title, render(template, context).decode(), unless="false")
