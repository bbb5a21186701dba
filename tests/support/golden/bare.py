"""Hosts that have nothing yet, for steps that want to know."""

from typing import Any

from kbootstrap.components.cluster.inventory_objects import AppliedObjects, LastAppliedRecords
from kbootstrap.components.cluster.kubeadm_objects import KubeadmWorkloads
from kbootstrap.components.cluster.manifests import ManagedObjects
from kbootstrap.components.cluster.node_labels import ClusterNodes
from kbootstrap.components.node.cni_plugins import PluginWorks
from kbootstrap.components.node.images import ImportedImages
from kbootstrap.components.node.registries import RegistryFiles
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.binaries import NOT_DELIVERED, DeliveredState
from kbootstrap.facts.kubernetes.api import ResponseTo
from kbootstrap.facts.network.ipvs import VirtualServers
from kbootstrap.facts.network.proxies import ProxyUpstreams
from kbootstrap.facts.network.resolver import Resolver, ResolverLists
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.directories import DirectoryEntries
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.facts.system.sysctls import SysctlSettings, SysctlValue
from kbootstrap.facts.system.units import NO_UNIT, UnitState
from kbootstrap.kube.requests import ApiResponse
from kbootstrap.steps.step import Step

_NOTHING: dict[type[Fact[Any]], object] = {
    PathState: ABSENT,
    DeliveredState: NOT_DELIVERED,
    Succeeds: False,
    PluginWorks: False,
    InstalledPackages: {},
    Resolver: ResolverLists(),
    SysctlSettings: (),
    SysctlValue: None,
    UnitState: NO_UNIT,
    VirtualServers: (),
    ProxyUpstreams: (),
    ImportedImages: {},
    ManagedObjects: {},
    AppliedObjects: {},
    LastAppliedRecords: {},
    ResponseTo: ApiResponse(),
    ClusterNodes: None,
    KubeadmWorkloads: {},
    RegistryFiles: (),
    DirectoryEntries: (),
}


def bare(steps: list[Step]) -> Facts:
    """What a bare host answers to everything that the steps ask."""
    return Facts({fact: _NOTHING[type(fact)] for step in steps for fact in step.needs()})
