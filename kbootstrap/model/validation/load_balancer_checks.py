"""Consistency checks for an inventory's load balancers: roles, virtual IPs and router IDs."""

from collections.abc import Iterator
from ipaddress import IPv4Address

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.validation.schema_errors import did_you_mean
from kbootstrap.model.yaml.document import Location

_ENDPOINT = ("cluster", "endpoint")
_SECTION = ("load_balancer",)
_EXTERNAL = "cluster: {endpoint: {mode: external, vip: ADDRESS}}"


def check_roles(cluster: Cluster) -> Iterator[Problem]:
    """Check that load-balancer hosts have no other role and have a VIP, and that a VIP that needs them has some."""
    endpoint = cluster.settings.endpoint
    for host in cluster.load_balancers:
        others = sorted(host.roles - {Role.LOAD_BALANCER})
        if others:
            hint = "use a dedicated host; for a VIP on the control-plane hosts, set cluster: {endpoint: {vip: …}}"
            yield Problem.at(("hosts", host.name), f"a load balancer cannot be {' and '.join(others)} as well", hint)
    if cluster.load_balancers and not endpoint.has_tier:
        first = cluster.load_balancers[0].name
        yield Problem.at(_ENDPOINT, f"{first} is a load balancer but has no virtual IP to hold", _EXTERNAL)
    if endpoint.has_tier and not cluster.load_balancers:
        hint = "roles: [load-balancer] for two hosts; for an existing load balancer, set `address`"
        yield Problem.at((*_ENDPOINT, "vip"), "no host has the role load-balancer to hold this VIP", hint)
    if endpoint.has_tier and len(cluster.load_balancers) == 1:
        yield Problem.at(
            ("hosts",), "only one load balancer: if it fails, so do the API and all applications", warning=True
        )


def check_preferred_hosts(cluster: Cluster) -> Iterator[Problem]:
    """Check that each virtual IP's preferred host is a load balancer."""
    section = cluster.settings.load_balancer
    names = [host.name for host in cluster.load_balancers]
    wanted: list[tuple[Location, str | None]] = [((*_SECTION, "preferred"), section.preferred)]
    wanted += [
        ((*_SECTION, "instances", name, "preferred"), extra.preferred) for name, extra in section.instances.items()
    ]
    for where, name in wanted:
        if name is not None and name not in names:
            better = did_you_mean(name, names)
            hint = f"did you mean {better!r}?" if better else f"load balancers: {', '.join(names) or 'none'}"
            yield Problem.at(where, f"{name!r} is not a load balancer in this inventory", hint)


def check_router_ids(cluster: Cluster) -> Iterator[Problem]:
    """Check that each virtual IP has a unique VRRP router ID."""
    owners: dict[int, IPv4Address] = {}
    names = {extra.vip: name for name, extra in cluster.settings.load_balancer.instances.items()}
    for vip, number in zip(cluster.vips, cluster.router_ids, strict=True):
        owner = owners.setdefault(number, vip)
        if owner != vip:
            where = (*_SECTION, "instances", names[vip], "router_id") if vip in names else ("keepalived", "router_id")
            yield Problem.at(
                where, f"the VRRP router ID {number} is already used by {owner}", "use another from 1 to 255"
            )


def check_former_vips(cluster: Cluster) -> Iterator[Problem]:
    """Check that there are no former VIPs with LVS, which forwards only the endpoint's VIP."""
    if cluster.lvs is not None and cluster.settings.endpoint.former_vips:
        hint = "remove `load_balancer.lvs` until the former VIP is gone"
        yield Problem.at((*_ENDPOINT, "former_vips"), "LVS forwards connections to one VIP only", hint)


def check_unused(inventory: Inventory, cluster: Cluster) -> Iterator[Problem]:
    """Warn about a `load_balancer` section without load-balancer hosts."""
    if "load_balancer" in inventory.model_fields_set and not cluster.load_balancers:
        yield Problem.at(_SECTION, "no host has the role load-balancer", f"add two, and {_EXTERNAL}", warning=True)
