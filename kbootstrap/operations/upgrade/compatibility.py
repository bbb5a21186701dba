"""Whether the cluster's add-ons, API clients and flags work with the version that an upgrade moves to."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.components.binaries import APISERVER, CONTROLLER_MANAGER, KUBELET, SCHEDULER, Binaries
from kbootstrap.components.context import HostContext
from kbootstrap.components.service import ServiceFile
from kbootstrap.engine.playbook import Phase
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.kubernetes.discovery import DeprecatedRequest, DeprecatedRequests
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import incompatible_addons
from kbootstrap.model.versions import Version
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.planning.versions import UpgradePath
from kbootstrap.shell import Script, sh
from kbootstrap.steps.step import Change, Paths, Step, fingerprint
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_DELIVERED = {"control-plane-binaries": (APISERVER, CONTROLLER_MANAGER, SCHEDULER), "node-binaries": (KUBELET,)}
"""The daemons whose flags the inventory can set, by the component that delivers their binaries."""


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
        fact = DeprecatedRequests(f"https://{cluster.host(name).address}:{port}")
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


@dataclass(frozen=True, slots=True)
class TryFlags:
    """A step that fails if a version that is not in use yet rejects a daemon's flags or the kubelet's feature gates."""

    daemon: Binaries
    version: str
    flags: Sequence[str] = field(repr=False)
    kubelet_gates: str = ""

    def needs(self) -> Sequence[Fact[Any]]:
        return (PathState(self.daemon.current),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if facts[PathState(self.daemon.current)].target == self.version:
            return None
        [binary] = map(str, self.daemon.files(self.version).values())
        reject = Script(
            """{ printf '%s\\n' "$output" | tail -n 1 >&2; echo 'correct it in the inventory' >&2; exit 1; }"""
        )
        script = sh(t"output=$({(binary, *self.flags, '--version')} 2>&1) || {reject}")
        if self.kubelet_gates:  # it checks them after --version, and before it fails to read this file
            command = (binary, f"--feature-gates={self.kubelet_gates}", "--config=/dev/null/none")
            script += sh(t"\n! output=$({command} 2>&1 | grep 'failed to set feature gates') || {reject}")
        title = f"validate the flags with {self.daemon.component} {self.version}"
        return Change(title, script, fingerprint("flags", binary))


def flag_trials(phase: Phase, ctx: HostContext) -> list[Step]:
    """Return the trials of the daemons whose binaries the phase delivers."""
    return [
        TryFlags(daemon, ctx.release.kubernetes, step.command[1:], ",".join(_gates(ctx) if daemon is KUBELET else ()))
        for component in phase.components
        for daemon in _DELIVERED.get(component, ())
        for step in COMPONENTS[daemon.component].steps(ctx)
        if isinstance(step, ServiceFile) and step.command[0] == str(daemon.path())
    ]


def _gates(ctx: HostContext) -> Iterator[str]:
    """Yield the kubelet's feature gates, in the format of its flag."""
    kubelet = ctx.settings.kubelet
    if isinstance(gates := kubelet.config.get("featureGates"), Mapping):
        yield from (f"{name}={str(value).lower()}" for name, value in gates.items())
    if flag := kubelet.extra_args.get("feature-gates"):
        yield flag
