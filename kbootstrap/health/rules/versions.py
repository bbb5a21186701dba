"""Diagnose Kubernetes versions that differ between hosts, or from the inventory."""

from collections.abc import Iterator
from operator import itemgetter

from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.grouping import grouped, named
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings
from kbootstrap.model.versions import Version
from kbootstrap.planning.mixed_versions import require_version_in_use
from kbootstrap.planning.versions import kubelet_versions
from kbootstrap.records.admission import way_on
from kbootstrap.records.request import Kind


def running_versions(status: Status) -> set[Version]:
    """Return the Kubernetes versions that the control planes and the kubelets are known to have."""
    kubelets = kubelet_versions(status.api.nodes if status.api else ()).values()
    return {*kubelets, *(version for runtime in status.host_runtimes.values() for version in runtime.versions)}


def older_version(status: Status) -> Iterator[Problem]:
    """Report an inventory from before the last upgrade. Alone it harms nothing, but repairs are refused with it."""
    installed = {version for runtime in status.host_runtimes.values() for version in runtime.versions}
    if installed and (wanted := Version.parse(status.version)) < min(installed) and not status.runs.unfinished:
        kubelets = kubelet_versions(status.api.nodes if status.api else ())
        try:
            require_version_in_use(wanted, {*installed, *kubelets.values()})
        except PreflightFailed as refusal:
            what = f"has Kubernetes {wanted}, and the cluster {max(installed)}"
            yield Problem.of("inventory", refusal.code, what, refusal.hint)


def mixed_versions(status: Status, _: Settings) -> Iterator[Problem]:
    """Report a control plane with several versions, and nodes that a finished upgrade has skipped."""
    if status.runs.lock:
        return
    is_upgrading = any(operation.kind == Kind.UPGRADE for operation in status.runs.unfinished)
    installed = sorted(
        (version, host) for host, runtime in status.host_runtimes.items() for version in runtime.versions
    )
    if len(hosts := grouped(installed, itemgetter(0))) > 1:
        what = "; ".join(f"{version} on {named(host for _, host in same)}" for version, same in hosts.items())
        finish = Advice("{} brings all to one version", f"upgrade --to {max(hosts)}")
        advice = way_on(status.runs.unfinished) if is_upgrading else finish
        yield Problem.of("control plane", "versions-mixed", f"has several Kubernetes versions: {what}", advice)
    if status.api is None or is_upgrading:
        return
    versions = kubelet_versions(node for node in status.api.nodes if node.name in status.hosts.names)
    newest = max(versions.values(), default=None)
    for host, version in versions.items():
        if version != newest:
            when = "once it is reachable, " if host in status.hosts.unreachable else ""
            advice = when + Advice("{} lets it catch up", f"upgrade --to {max([*hosts, *versions.values()])}")
            yield Problem.of(host, "node-outdated", f"runs Kubernetes {version}, other nodes {newest}", advice)
