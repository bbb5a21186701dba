"""What every cluster needs after its etcd data was replaced: restarted system workloads, and a closed record."""

from collections.abc import Mapping, Sequence

from kbootstrap.checks.catalogue import (
    CheckContext,
    addons_ready,
    dns_ready,
)
from kbootstrap.checks.check import Check
from kbootstrap.components.cluster.core_addons import DNS_WORKLOADS
from kbootstrap.engine.checks import wait_for_check
from kbootstrap.events import Sink, reported_phase
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import enabled_addons
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


def record_end(hosts: Mapping[str, Connection], end: Script) -> None:
    """Run `end`, which is FINISHED or UNDONE, on the hosts."""
    on_all(hosts, lambda _name, host: host.run(end).require("cannot record the end of the restore"))


def restart_system_workloads(
    cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, *, dns: bool = True, undone: bool = False
) -> None:
    """Restart CoreDNS and the add-ons that serve aggregated APIs. Raises CheckFailed if they do not become ready.

    CoreDNS caches API objects. The add-ons' status is as old as etcd's data, so only a new rollout shows when their
    APIs are available. If a restore was `undone`, all add-ons restart: their watches wait for a revision that is gone.
    """
    first = cluster.first_control_plane
    context = CheckContext(cluster, first, tuple(host for host in cluster.hosts if host.name not in cluster.away))

    def restart(phase: str, check: Check, workloads: Sequence[tuple[str, str]]) -> None:
        with reported_phase(emit, phase, first.name):
            for namespace, workload in workloads:
                command = sh(t"{layout_of(cluster).kubectl} --namespace={namespace} rollout restart {workload}")
                connections[first.name].run(command).require(f"{workload} cannot be restarted")
            wait_for_check(check, first.name, connections, cluster.settings.timeouts.scale)

    if dns:
        restart("dns", dns_ready(context), [("kube-system", DNS_WORKLOADS)])
    addons = [addon for _name, addon, *_ in enabled_addons(cluster.settings.addons) if addon.apis or undone]
    if addons:
        workloads = [(addon.namespace, workload) for addon in addons for workload in addon.ready]
        restart("apis", addons_ready(context, only_apis=not undone), workloads)
