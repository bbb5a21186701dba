"""What a cluster gets unasked: snapshots, closed volumes, ports and stores, enforced policies; and what is withheld."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.components import store_auth
from kbootstrap.components.cluster import policy_default
from kbootstrap.components.etcd.snapshot_schedule import SERVICE
from kbootstrap.components.node.node_ports import IN_FORCE
from kbootstrap.components.node.volume_directory import is_open
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.workloads import WorkloadImages
from kbootstrap.facts.system.units import NO_UNIT, UnitState
from kbootstrap.model.cluster import Cluster, Host, takes_snapshots, volumes_dir
from kbootstrap.model.edge import bypasses, filters_node_ports
from kbootstrap.model.sections.addons import PART_OF
from kbootstrap.planning.withholding import withhold, withholding_facts

_SNAPSHOT = UnitState(SERVICE)


@dataclass(frozen=True, slots=True)
class DefaultsState:
    """The defaults that a cluster has, and those that it lacks."""

    snapshots: Mapping[str, bool] = field(default_factory=dict)
    """The hosts that take scheduled snapshots; False for one whose last has failed."""
    withheld: tuple[str, ...] = ()
    """What `up` leaves out until the inventory says yes or no."""
    open_volumes: tuple[str, ...] = ()
    """The nodes on which any user can enter the directory of the volumes."""
    enforces_policies: bool = True
    """Whether anything is known to enforce NetworkPolicies."""
    ignored_policies: tuple[str, ...] = ()
    """The policies that exist although nothing is known to enforce them."""
    open_node_ports: tuple[str, ...] = ()
    """The nodes that lack the filter of the applications' NodePorts."""
    bypasses: tuple[str, ...] = ()
    """The ways around the load balancers that the pod network leaves open."""
    open_stores: tuple[str, ...] = ()
    """The add-ons that serve their metrics or logs without a credential."""


def default_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host."""
    yield from withholding_facts(cluster, host)
    if takes_snapshots(cluster, host):
        yield _SNAPSHOT
    if host.is_node and (directory := volumes_dir(cluster)):
        yield is_open(directory)
    if filters_node_ports(cluster, host):
        yield IN_FORCE
    if host.is_control_plane:
        yield from map(_images_of, store_auth.enabled_stores(cluster))


def defaults_state(cluster: Cluster, facts: Mapping[str, Facts]) -> DefaultsState:
    """Evaluate the facts of the hosts that could be read."""
    units = {name: of_host.get(_SNAPSHOT, NO_UNIT) for name, of_host in facts.items()}
    snapshots = {name: unit.active != "failed" for name, unit in units.items() if unit.loaded}
    directory = volumes_dir(cluster)
    open_volumes = tuple(name for name in facts if directory and facts[name].get(is_open(directory), False))
    enforces = policy_default.as_installed(cluster, facts).enforces_policies
    ignored = () if enforces else policy_default.policy_names(facts)
    open_node_ports = tuple(name for name in facts if not facts[name].get(IN_FORCE, True))
    open_stores = tuple(addon for addon in store_auth.enabled_stores(cluster) if _lacks_auth(addon, facts))
    withheld = tuple(withhold(cluster, facts)[1].values())
    return DefaultsState(
        snapshots, withheld, open_volumes, enforces, ignored, open_node_ports, (*bypasses(cluster),), open_stores
    )


def _images_of(addon: str) -> WorkloadImages:
    return WorkloadImages(((addon, f"{PART_OF}={addon}"),))


def _lacks_auth(addon: str, facts: Mapping[str, Facts]) -> bool:
    images = {image for of_host in facts.values() for image in of_host.get(_images_of(addon), frozenset())}
    return bool(images) and not any(f"/{store_auth.IMAGE}:" in image for image in images)
