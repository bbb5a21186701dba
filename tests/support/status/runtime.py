"""The facts of the runtime checks of a healthy cluster."""

from dataclasses import replace
from ipaddress import IPv4Network

from kbootstrap.components.daemons import daemons
from kbootstrap.components.node.cni_plugins import PluginWorks
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.baseline import DriftedFiles
from kbootstrap.facts.installed.certificates import CertificateFile, CertificateFiles
from kbootstrap.facts.installed.etcd import EtcdStatus, SlowSyncs
from kbootstrap.facts.installed.kms import KmsFailures
from kbootstrap.facts.installed.versions import VersionsInUse
from kbootstrap.facts.kubernetes.dns import DnsEndpoints, DnsPods, NewestService
from kbootstrap.facts.kubernetes.nodes import ApiState
from kbootstrap.facts.kubernetes.objects import ExpectedObjects, ObjectStates
from kbootstrap.facts.network.dns import ClusterDns, DnsResponse, ResolvesOutside, SystemSandboxes
from kbootstrap.facts.network.packet_path import RoutingRules
from kbootstrap.facts.network.pod_network import DetachedPods, FirstCniConfig, Flannel, FlannelState
from kbootstrap.facts.network.vrrp import VrrpStates, VrrpStatus
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.hangs import Hangs, HungUnits
from kbootstrap.facts.system.restarts import RecentRestarts, Restarts
from kbootstrap.facts.system.startable import MissingAtStart, MissingMounts
from kbootstrap.facts.system.swap import SwapAtBoot
from kbootstrap.facts.system.sysctls import SysctlSettings, SysctlValue
from kbootstrap.facts.system.units import UnitState
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.status.dns import query_facts
from kbootstrap.health.status.status import all_facts, build_full_status
from tests.support.status import basic as base
from tests.support.status.basic import CLUSTER, NOW, RUNNING

CIDRS = {host.name: IPv4Network(f"10.244.{number}.0/24") for number, host in enumerate(CLUSTER.hosts)}
NODES = {name: base.node(name, pod_cidr=cidr, has_flannel_lease=True) for name, cidr in CIDRS.items()}
PEM = base.certificate("admin.conf", days=300)[0].pem
DNS_PODS = {4: DnsPods(53, (("10.244.0.2", "cp1"),)), 6: DnsPods(53, (("fd00:244::2", "cp1"),))}
LOOP = (9.0, 7.0, 5.0, 3.0, 1.0)
CRASHED = replace(RUNNING, active="activating", sub="auto-restart")


def good(host, fact):
    match fact:
        case RecentRestarts() | DriftedFiles() | VersionsInUse() | KmsFailures() | MissingAtStart() | MissingMounts():
            return {}
        case HungUnits():
            return Hangs()
        case Succeeds() | PluginWorks() | ResolvesOutside():
            return True
        case SysctlValue():
            return "1"
        case Flannel():
            return FlannelState(CIDRS[host.name], frozenset(str(c) for n, c in CIDRS.items() if n != host.name))
        case DetachedPods() | RoutingRules() | SlowSyncs() | SwapAtBoot() | SysctlSettings() | SystemSandboxes():
            return ()
        case ExpectedObjects():
            return ObjectStates()
        case FirstCniConfig():
            return "10-flannel.conflist", ""
        case DnsEndpoints():
            return DNS_PODS
        case NewestService():
            return "web.shop"
        case ClusterDns():
            return (DnsResponse("host", "10.96.0.10", None, 0), DnsResponse("host", "10.244.0.2", "cp1", 0))
        case VrrpStates():
            return VrrpStatus({"api": "BACKUP"}, ())
        case ApiState():
            return base.view(*NODES.values())
        case CertificateFiles():
            return tuple(CertificateFile(path, PEM) for one in daemons(CLUSTER, host) for path in one.credentials)
    return base.good(host, fact)


def fact(name, kind, containing=""):
    return next(f for f in seen({})[name] if isinstance(f, kind) and containing in repr(f))


def gathered(cluster, value_of, changed=None, unreachable=()):
    """Return the facts of the first round and the DNS queries that follow from them, by host."""
    facts = {
        host.name: Facts(
            {one: value_of(host, one) for one in all_facts(cluster, host)} | (changed or {}).get(host.name, {})
        )
        for host in cluster.hosts
        if host.name not in unreachable
    }
    for name, queries in query_facts(cluster, facts).items():
        facts[name] = facts[name].merged(Facts({one: value_of(cluster.host(name), one) for one in queries}))
    return facts


def seen(changed):
    return gathered(CLUSTER, good, changed)


def reported(**changed):
    return [
        (t.where, t.message, t.hint)
        for t in diagnose(build_full_status(CLUSTER, seen(changed), {}, NOW), CLUSTER.settings)
    ]


def crashing(name, unit, error, state=CRASHED):
    changed = {fact(name, RecentRestarts): {unit: Restarts(LOOP, error)}, UnitState(unit): state}
    return changed | ({fact(name, EtcdStatus): None} if unit == "etcd.service" else {})
