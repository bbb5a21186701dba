"""The closer look of `status`: crash loops, node daemons, the data path, DNS, drifted files and missing objects.

Commands that poll the cluster while they work on it, such as drills, leave it out.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.cluster.addons import DNS_PORT, core_objects
from kbootstrap.components.daemons import daemons
from kbootstrap.components.endpoint.keepalived import VRRP_STATES
from kbootstrap.components.footprint import CONTROL_PLANE_UNITS, units
from kbootstrap.components.node import kube_proxy
from kbootstrap.components.node.data_path import data_path_facts, data_path_faults
from kbootstrap.facts.baseline import DriftedFiles
from kbootstrap.facts.certificates import CertificateFiles
from kbootstrap.facts.dns import ClusterDns, DnsResponse
from kbootstrap.facts.etcd import diverged_hosts
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.health import Answer, Health
from kbootstrap.facts.nodes import ApiView
from kbootstrap.facts.objects import MissingObjects
from kbootstrap.facts.restarts import RecentRestarts, Restarts
from kbootstrap.facts.units import UnitState
from kbootstrap.facts.vrrp import VrrpStatus
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.steps.unit import STARTS_AT_BOOT
from kbootstrap.workflows.certificates.check import unusable_credentials
from kbootstrap.workflows.hosts.etcd import HASH, STATUS

_DRIFTED = DriftedFiles()


@dataclass(frozen=True, slots=True)
class HostRuntime:
    """What the closer look found on one host. Units are the keys of `restarts` and `unhealthy`."""

    restarts: Mapping[str, Restarts]
    unhealthy: Mapping[str, Answer]
    """Running node daemons whose health endpoint fails. Those of the control plane are in `Status.parts`."""
    disabled: tuple[str, ...]
    """Running units that would not start at boot."""
    faults: tuple[str, ...]
    """Of the data path; `up` repairs each."""
    dns: tuple[DnsResponse, ...]
    vrrp: VrrpStatus | None
    bad_credentials: tuple[str, ...]
    drifted: Mapping[str, str]
    """Managed files that changed since the last `up`, and how."""


@dataclass(frozen=True, slots=True)
class Runtime:
    """The closer look at all hosts that could be read."""

    hosts: Mapping[str, HostRuntime]
    missing_objects: tuple[str, ...]
    """Of the objects that every cluster has."""
    diverged: tuple[str, ...] | None
    """The hosts that a CORRUPT alarm of etcd is about; None where no quorum has the same data."""


def runtime_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """What is read from a host, in addition to the other facts of `status`."""
    yield _restarts(cluster, host)
    yield _DRIFTED
    yield from _health(cluster, host).values()
    yield from data_path_facts(cluster, host)
    if host.is_node:
        yield _dns(cluster)
    if host.is_control_plane:
        yield MissingObjects(core_objects(cluster))
    if host in cluster.vip_hosts:
        yield VRRP_STATES
    if host.is_etcd:
        yield HASH


def without_drift(cluster: Cluster) -> Facts:
    """The facts that follow from an empty plan of `up`, and need not be read."""
    return Facts({_DRIFTED: {}, MissingObjects(core_objects(cluster)): (), HASH: None})


def runtime(cluster: Cluster, seen: Mapping[str, Facts], api: ApiView | None) -> Runtime:
    """Interprets the facts of the hosts that could be read."""
    faults = data_path_faults(cluster, seen, api.nodes if api else None)
    hosts = {}
    for name, facts in seen.items():
        host = cluster.host(name)
        states = {unit: facts[UnitState(unit)] for unit in units(cluster, host)}
        running = {unit for unit, state in states.items() if state.active == "active"}
        health = {unit: facts[fact] for unit, fact in _health(cluster, host).items() if unit in running}
        certificates = facts[CertificateFiles()]
        hosts[name] = HostRuntime(
            restarts=facts[_restarts(cluster, host)],
            unhealthy={unit: answer for unit, answer in health.items() if not answer.ok},
            disabled=tuple(u for u, state in states.items() if u in running and state.enabled not in STARTS_AT_BOOT),
            faults=tuple(fault.what for fault in faults.get(name, ()) if running.issuperset(fault.restarts)),
            dns=facts.get(_dns(cluster), ()),
            vrrp=facts.get(VRRP_STATES, None),
            bad_credentials=tuple(map(str, unusable_credentials(cluster, host, certificates))),
            drifted=facts[_DRIFTED],
        )
    objects = MissingObjects(core_objects(cluster))
    missing = dict.fromkeys(name for facts in seen.values() for name in facts.get(objects, ()))
    return Runtime(hosts, tuple(missing), _diverged(cluster.etcd_members, seen))


def _restarts(cluster: Cluster, host: Host) -> RecentRestarts:
    return RecentRestarts(units(cluster, host))


def _health(cluster: Cluster, host: Host) -> dict[str, Health]:
    return {
        one.unit: one.health for one in daemons(cluster, host) if one.health and one.unit not in CONTROL_PLANE_UNITS
    }


def _dns(cluster: Cluster) -> ClusterDns:
    name = f"kubernetes.default.svc.{cluster.settings.network.domain}"
    return ClusterDns(name, cluster.dns_addresses[0], DNS_PORT, kube_proxy.KUBECONFIG)


def _diverged(members: Sequence[Host], seen: Mapping[str, Facts]) -> tuple[str, ...] | None:
    facts = {host.name: seen.get(host.name, Facts()) for host in members}
    return diverged_hosts(
        {name: of_host.get(STATUS, None) for name, of_host in facts.items()},
        {name: of_host.get(HASH, None) for name, of_host in facts.items()},
    )
