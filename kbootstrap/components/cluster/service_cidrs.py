"""Migration of Services to a new CIDR without downtime."""

import json

from kbootstrap.components.cluster.core_addons import dns_service, is_first_control_plane
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.cluster.manifests import APPLY_SECONDS, apply_command
from kbootstrap.components.context import HostContext
from kbootstrap.components.shell.scripts import inline_script
from kbootstrap.facts.kubernetes.service_cidrs import (
    DEFAULT,
    MIGRATION_LABEL,
    MOVED_FROM,
    ServiceCidrs,
    ServiceCidrState,
)
from kbootstrap.model.cluster import Cluster
from kbootstrap.render.renderer import render_file
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step

PROXY_SYNC_SECONDS = 5
"""Time for every kube-proxy to apply a change. It syncs its rules at most once per second (minSyncPeriod's default)."""

READY_SECONDS = 60
"""Timeout for the controller-manager to accept a ServiceCIDR, which may include a leader election."""

DELETION_SECONDS = 60
"""Timeout for the former ServiceCIDR to be deleted, which takes 10 s (deletionGracePeriod), and for the apiservers,
which check every 10 s, to create their own (defaultservicecidr)."""


def service_cidrs(ctx: HostContext) -> list[Step]:
    """If the Service CIDR has changed, give the API and DNS Services addresses in it, alongside their former ones.

    Healthy when `kubectl get service --all-namespaces` shows `kubernetes` and `kube-dns` in the new CIDR.
    """
    if not is_first_control_plane(ctx):
        return []
    cluster = ctx.cluster
    existing = ctx.facts.get(ServiceCidrState(), None)
    cidr, *former = map(str, cluster.service_ranges)
    is_done = is_migrated(cluster, existing) if existing else not former
    if is_done:
        return []
    scaled, functions = (
        cluster.settings.timeouts.scaled,
        sh(t"""run_kubectl() {{ {kubectl(sh(t'"$@"'), timeout=APPLY_SECONDS)}; }}\n"""),
    )
    common = {
        "range": cidr,
        "id": cidr.translate(str.maketrans("./", "--")),
        "beside": MIGRATION_LABEL,
        "default": DEFAULT,
    }
    if not former:
        script = inline_script("former-services", **common, tries=scaled(DELETION_SECONDS))
        return [Command("remove the former Service CIDR", functions + script, unless=sh(t"false"))]
    api, dns = cluster.service_addresses, cluster.dns_addresses

    def manifest(name: str) -> str:
        values = {"api": api, "apiserver": ctx.host.address, "port": cluster.apiserver_port}
        return render_file(f"addons/{name}.yaml.j2", **common, **values).decode()

    script = inline_script(
        "services",
        **common,
        former=",".join(former),
        api=api[0],
        dns=dns[0],
        former_api=",".join(f'"{address}"' for address in api[1:]),
        former_dns=",".join(f'"{address}"' for address in dns[1:]),
        service_cidr=manifest("service-cidr"),
        temporary_services=manifest("temporary-services"),
        api_service=manifest("api-service"),
        dns_service=json.dumps(dns_service(ctx)),
        moved_from=MOVED_FROM,
        known_seconds=scaled(PROXY_SYNC_SECONDS),
        ready_seconds=scaled(READY_SECONDS),
    )
    functions += sh(t'apply() {{ printf %s "$1" | {apply_command("-")} >/dev/null; }}\n')
    return [Command(f"assign Service addresses from {cidr}", functions + script, unless=sh(t"false"))]


def is_migrated(cluster: Cluster, state: ServiceCidrs) -> bool:
    """Whether the API and DNS Services have moved to the new Service CIDR, or no former Service CIDR is left."""
    ours = {entry.cidr: entry.moved_from for entry in state.cidrs if entry.managed and not entry.terminating}
    cidr, *former = map(str, cluster.service_ranges)
    return ours == ({cidr: ",".join(former)} if former else {})
