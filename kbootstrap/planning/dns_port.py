"""The port of CoreDNS's pods. NetworkPolicies name it, so an older cluster moves to 53 only when none needs 1053."""

from collections.abc import Collection

from kbootstrap.components.node.markers import DNS_PORT
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_fact
from kbootstrap.facts.kubernetes.discovery import Resources
from kbootstrap.facts.kubernetes.dns import FormerPortPolicies
from kbootstrap.grouping import named
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.dns import FORMER_PORT, PORT
from kbootstrap.steps.file import File
from kbootstrap.transport.connection import Connection


def dns_port(cluster: Cluster, markers: Collection[File], api_host: Connection | None, emit: Sink) -> int:
    """Return the port. `api_host` can list the policies; it is None in a run that must not move CoreDNS."""
    if cluster.settings.dns.port or DNS_PORT in markers:
        return cluster.settings.dns.port or PORT
    policies = _former_port_policies(api_host) if api_host else None
    if policies:
        cause = f"CoreDNS stays on port {FORMER_PORT}, so policies that allow only port {PORT} cut off DNS"
        steps = f"allow port {PORT} too in {named(policies)}, and `up` moves it; or set `dns.port`"
        emit(Note(f"{cause}: {steps}", level="warning"))
    return PORT if policies == () else FORMER_PORT


def _former_port_policies(api_host: Connection) -> tuple[str, ...] | None:
    resources = read_fact(api_host, Resources())
    return read_fact(api_host, FormerPortPolicies.among(resources)) if resources else None
