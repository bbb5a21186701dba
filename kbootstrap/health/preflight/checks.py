"""Run the preflight checks on the hosts' initial facts. Every plan does this before anything is changed."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.sysctls import SysctlSettings
from kbootstrap.health.preflight.clocks import Clock, check_clocks
from kbootstrap.health.preflight.disks import check_disks, disk_facts
from kbootstrap.health.preflight.distro import DISTRO_FACTS, check_distro
from kbootstrap.health.preflight.firewalls import check_firewalls, firewall_facts
from kbootstrap.health.preflight.flannel import check_flannel
from kbootstrap.health.preflight.ipv6 import check_ipv6, ipv6_facts
from kbootstrap.health.preflight.kernel import check_kernel, check_sysctls, kernel_facts
from kbootstrap.health.preflight.machine import ARCHITECTURE_FACTS, check_architecture, check_machine, machine_facts
from kbootstrap.health.preflight.network import (
    DNS_FACTS,
    check_dns,
    check_network,
    check_reserved_addresses,
    check_uniqueness,
    network_facts,
)
from kbootstrap.health.preflight.schedules import check_schedule, schedule_facts
from kbootstrap.health.preflight.software import (
    SOFTWARE_FACTS,
    check_host_files,
    check_runtimes,
    check_software,
    host_file_facts,
    runtime_facts,
)
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.planning.initial_facts import InitialFacts

HostCheck = Callable[[Cluster, Host, Facts], Iterator[Problem]]
"""A check of one host's facts. Its codes begin with access, system, resources, disk, clock, network or services."""

HOST_CHECKS: tuple[HostCheck, ...] = (
    check_architecture,
    check_distro,
    check_machine,
    check_kernel,
    check_disks,
    check_network,
    check_ipv6,
    check_flannel,
    check_dns,
    check_software,
    check_runtimes,
    check_host_files,
    check_firewalls,
    check_sysctls,
    check_schedule,
)


def preflight_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that the preflight checks need in addition to the host's identity."""
    return [
        *ARCHITECTURE_FACTS,
        *DISTRO_FACTS,
        *machine_facts(cluster, host),
        *kernel_facts(host),
        *disk_facts(cluster, host),
        *network_facts(cluster, host),
        *ipv6_facts(cluster, host),
        *(DNS_FACTS if host.is_node else ()),
        *SOFTWARE_FACTS,
        *runtime_facts(cluster, host),
        *host_file_facts(cluster, host),
        *firewall_facts(cluster, host),
        *schedule_facts(cluster, host),
        SysctlSettings(),
    ]


def preflight_findings(cluster: Cluster, gathered: Mapping[str, InitialFacts]) -> list[Problem]:
    """Return the findings of all hosts, in inventory order."""
    facts = {host.name: gathered[host.name].facts for host in cluster.hosts if host.name in gathered}
    findings = [
        finding
        for name, host_facts in facts.items()
        for check in HOST_CHECKS
        for finding in check(cluster, cluster.host(name), host_facts)
    ]
    findings += check_uniqueness(cluster, facts)
    findings += check_reserved_addresses(cluster, facts)
    findings += check_clocks(
        cluster, {name: Clock(gathered[name].clock_offset, gathered[name].clock_error) for name in facts}
    )
    order = {name: number for number, name in enumerate(facts)}
    return sorted(findings, key=lambda finding: order[finding.where])


def require_preflight(cluster: Cluster, gathered: Mapping[str, InitialFacts], emit: Sink) -> None:
    """Raise PreflightFailed with all blocking findings, if any. Emit the other findings as warnings."""
    findings = preflight_findings(cluster, gathered)
    for finding in findings:
        if finding.warning:
            emit(Note(finding.text, level="warning"))
    problems = [finding for finding in findings if finding.fatal]
    if problems:
        raise PreflightFailed(
            "the hosts failed the preflight checks",
            problems,
            hint="fix the problems above, then run the same command again",
        )
