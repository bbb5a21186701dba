"""Whether the cluster's add-ons and API clients work with the version that an upgrade moves to."""

from collections.abc import Mapping

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.deprecations import DeprecatedRequest, DeprecatedRequests
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import incompatible_addons
from kbootstrap.model.versions import Version
from kbootstrap.planning.versions import UpgradePath
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


def require_compatible_addons(cluster: Cluster, target: Version) -> None:
    """Raise PreflightFailed, listing the add-ons that do not support the target version."""
    problems = [
        Problem(f"{name} needs Kubernetes {supported}", hint=Advice("remove it from `addons`, and run {}", "up"))
        for name, supported in incompatible_addons(cluster.settings.addons, target)
    ]
    if problems:
        raise PreflightFailed(f"add-ons do not run on Kubernetes {target}", problems)


def require_no_removed_apis(
    cluster: Cluster, connections: Mapping[str, Connection], path: UpgradePath, emit: Sink, *, accepted: bool
) -> None:
    """Raise PreflightFailed if an API server has counted requests for API versions that the target removes."""
    if path.is_downgrade:
        return
    port = cluster.apiserver_port

    def read_requests(name: str, connection: Connection) -> tuple[DeprecatedRequest, ...]:
        fact = DeprecatedRequests(kubectl(f"--server=https://{cluster.host(name).address}:{port}"))
        return read_facts(connection, (fact,))[fact]

    hosts = {host.name: connections[host.name] for host in cluster.control_planes if host.name in connections}
    requests = {request for of_host in on_all(hosts, read_requests).values() for request in of_host}
    in_use = [str(request) for request in sorted(requests) if _is_removed(request.removed, path.target)]
    if in_use and not accepted:
        raise PreflightFailed(
            f"API versions that Kubernetes {path.target} no longer has are in use",
            [Problem(request) for request in in_use],
            hint="the audit log shows which clients use them; --accept-removed-apis continues anyway",
        )
    if in_use:
        emit(Note(f"in use, but removed in {path.target}: {', '.join(in_use)}", level="warning"))


def _is_removed(removed: str, target: Version) -> bool:
    major, _, minor = removed.partition(".")
    return (int(major), int(minor)) <= (target.major, target.minor)
