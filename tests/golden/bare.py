"""Hosts that have nothing yet, for steps that want to know."""

from typing import Any

from kbootstrap.components.cluster.inventory_objects import AppliedObjects, Memories
from kbootstrap.components.cluster.manifests import ManagedObjects
from kbootstrap.components.cluster.node_labels import ClusterNodes
from kbootstrap.components.node.images import ImportedImages
from kbootstrap.components.node.registries import RegistryFiles
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.binaries import NOT_DELIVERED, Delivered
from kbootstrap.facts.kubernetes.api_requests import Request, Response
from kbootstrap.facts.network.ipvs import VirtualServers
from kbootstrap.facts.network.proxies import ProxiedServers
from kbootstrap.facts.network.resolver import Resolver, ResolverLists
from kbootstrap.facts.system.guard import Guard
from kbootstrap.facts.system.packages import InstalledPackages
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.facts.system.sysctls import SysctlSettings, SysctlValue
from kbootstrap.facts.system.units import NO_UNIT, UnitState
from kbootstrap.steps.step import Step

_NOTHING: dict[type[Fact[Any]], object] = {
    PathState: ABSENT,
    Delivered: NOT_DELIVERED,
    Guard: False,
    InstalledPackages: {},
    Resolver: ResolverLists(),
    SysctlSettings: (),
    SysctlValue: None,
    UnitState: NO_UNIT,
    VirtualServers: (),
    ProxiedServers: (),
    ImportedImages: {},
    ManagedObjects: {},
    AppliedObjects: {},
    Memories: {},
    Request: Response(),
    ClusterNodes: {},
    RegistryFiles: (),
}


def bare(steps: list[Step]) -> Facts:
    """What a bare host answers to everything that the steps ask."""
    return Facts({fact: _NOTHING[type(fact)] for step in steps for fact in step.needs()})
