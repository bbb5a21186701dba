"""`preflight`: run all checks on the hosts before they form a cluster, including the slow ones."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from kbootstrap.errors import KbootstrapError, PkiUnusable, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.pki import gather_pki
from kbootstrap.facts.system.identity import HostIdentity, Identity
from kbootstrap.grouping import grouped
from kbootstrap.health.preflight.checks import preflight_facts, preflight_findings
from kbootstrap.health.preflight.datagrams import lost_datagrams
from kbootstrap.health.preflight.firewalls import is_yet_to_open
from kbootstrap.health.preflight.peers import check_peers, peer_facts
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.initial_facts import InitialFacts, gather_initial_facts
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

SHOWN_LINES = 5
"""The number of output lines shown for a host that could not be read."""


@dataclass(frozen=True, slots=True)
class HostReport:
    """A host and its findings. `identity` is None if the host could not be read."""

    host: str
    identity: HostIdentity | None
    findings: tuple[Problem, ...]


@dataclass(frozen=True, slots=True)
class PreflightReport:
    """The result of `preflight`."""

    hosts: tuple[HostReport, ...]
    seconds: float

    @property
    def errors(self) -> int:
        """The number of findings that block the installation."""
        return sum(finding.fatal for host in self.hosts for finding in host.findings)

    @property
    def warnings(self) -> int:
        return sum(finding.warning for host in self.hosts for finding in host.findings)


def run_preflight(cluster: Cluster, emit: Sink) -> PreflightReport:
    """Read and check every host. A host that cannot be reached or read is a finding, not a failure."""
    began = time.monotonic()
    with connect_reachable(cluster) as (connections, failures):
        emit(Note(f"{len(connections)} of {len(cluster.hosts)} hosts reached"))
        outcomes = on_all(connections, lambda name, connection: _gather_facts(cluster, name, connection))
        gathered = {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, InitialFacts)}
        closed = _yet_to_open(cluster, gathered)
        lost = list(lost_datagrams(cluster, {name: connections[name] for name in gathered if name not in closed}))
    failures |= {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, KbootstrapError)}
    return PreflightReport(host_reports(cluster, gathered, failures, lost), time.monotonic() - began)


def _gather_facts(cluster: Cluster, name: str, connection: Connection) -> InitialFacts | KbootstrapError:
    """Gather a host's facts in two round trips, because slow facts would make the clock reading imprecise."""
    host = cluster.host(name)
    try:
        initial = gather_initial_facts(cluster, {name: connection}, {name: preflight_facts(cluster, host)})[name]
        return replace(initial, facts=initial.facts.merged(read_facts(connection, peer_facts(cluster, host))))
    except KbootstrapError as error:
        return error


def _yet_to_open(cluster: Cluster, gathered: Mapping[str, InitialFacts]) -> set[str]:
    return {name for name, initial in gathered.items() if is_yet_to_open(cluster, cluster.host(name), initial.facts)}


def unusable_keys(cluster: Cluster, gathered: Mapping[str, InitialFacts]) -> list[Problem]:
    """Report unusable CAs and keys, e.g. of a leftover cluster that lost them. Skipped unless all hosts were read."""
    if len(gathered) < len(cluster.hosts):
        return []
    try:
        gather_pki(cluster, {name: initial.facts for name, initial in gathered.items()}, datetime.now(UTC))
    except PkiUnusable as error:
        name = cluster.control_planes[0].name
        if error.hint:
            return [Problem.of(name, "services-keys", error.message, error.hint)]
        return [
            Problem.of(name, "services-keys", f"{item.file}: {item.message}", item.hint or "")
            for item in error.problems
        ]
    return []


def host_reports(
    cluster: Cluster,
    gathered: Mapping[str, InitialFacts],
    failures: Mapping[str, KbootstrapError],
    more: Sequence[Problem] = (),
) -> tuple[HostReport, ...]:
    """Return each host with its findings, including `more`. `failures` are the hosts that could not be read."""
    findings = [*preflight_findings(cluster, gathered), *unusable_keys(cluster, gathered), *more]
    closed = _yet_to_open(cluster, gathered)
    for name, initial in gathered.items():
        findings += check_peers(cluster, cluster.host(name), initial.facts, closed)
    for name, failure in failures.items():
        output = "; ".join((failure.output or "").split("\n")[-SHOWN_LINES:])
        message = f"{failure.message}: {output}" if output else failure.message
        findings.append(Problem.of(name, "access-failed", message, failure.hint or "log in manually, then try again"))
    by_host = grouped(findings, lambda finding: finding.where)
    return tuple(
        HostReport(
            host.name,
            gathered[host.name].facts[Identity()] if host.name in gathered else None,
            tuple(by_host.get(host.name, ())),
        )
        for host in cluster.hosts
    )
