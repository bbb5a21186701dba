"""The consistency checks for a well-formed inventory, and the sections that each depends on."""

from collections.abc import Callable, Collection, Iterator

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.validation import (
    addon_checks,
    application_checks,
    daemon_config_checks,
    flag_checks,
    host_checks,
    load_balancer_checks,
    network_checks,
    registry_checks,
    settings_checks,
    tenant_checks,
)
from kbootstrap.model.validation.finding import Finding

Check = Callable[[Inventory, Cluster], Iterator[Finding]]

CHECKS: tuple[tuple[Check, frozenset[str]], ...] = (
    (host_checks.roles, frozenset(("hosts", "groups"))),
    (host_checks.etcd_members, frozenset(("hosts", "groups"))),
    (host_checks.addresses, frozenset()),
    (host_checks.names, frozenset()),
    (host_checks.group_members, frozenset(("hosts",))),
    (host_checks.jump_hosts, frozenset(("ssh", "groups"))),
    (host_checks.nodes, frozenset(("groups",))),
    (network_checks.ranges, frozenset(("network",))),
    (network_checks.former_network, frozenset(("network",))),
    (network_checks.former_services, frozenset(("network", "kube_apiserver"))),
    (network_checks.outside_addresses, frozenset(("network",))),
    (network_checks.subnets, frozenset(("network",))),
    (network_checks.vips, frozenset(("network", "cluster", "groups", "load_balancer"))),
    (network_checks.sizes, frozenset(("network",))),
    (network_checks.node_ports, frozenset(("network", "cluster", "ssh"))),
    (settings_checks.etcd, frozenset(("etcd",))),
    (flag_checks.extra_args, frozenset(("artifacts",))),
    (flag_checks.etcd, frozenset()),
    (flag_checks.per_host, frozenset(("hosts", "groups"))),
    (flag_checks.apiserver, frozenset()),
    (daemon_config_checks.keys_and_types, frozenset(("cluster",))),
    (daemon_config_checks.reservations, frozenset()),
    (settings_checks.sysctls, frozenset()),
    (settings_checks.backup_secrets, frozenset()),
    (settings_checks.metrics_directory, frozenset(("addons",))),
    (registry_checks.inline_logins, frozenset()),
    (settings_checks.certificates, frozenset(("certificates",))),
    (registry_checks.credentials, frozenset(("containerd",))),
    (registry_checks.unused, frozenset(("containerd",))),
    (registry_checks.port, frozenset(("registry", "ssh", "groups", "cluster", "network", "applications"))),
    (registry_checks.copies, frozenset(("registry", "backup", "groups", "hosts"))),
    (settings_checks.backups, frozenset(("backup", "groups"))),
    (settings_checks.unused, frozenset(("cluster", "network"))),
    (load_balancer_checks.role, frozenset(("cluster", "hosts", "groups"))),
    (load_balancer_checks.preferences, frozenset(("load_balancer", "hosts", "groups"))),
    (load_balancer_checks.router_ids, frozenset(("cluster", "keepalived", "load_balancer"))),
    (load_balancer_checks.former, frozenset(("cluster", "load_balancer", "hosts", "groups"))),
    (load_balancer_checks.unused, frozenset(("load_balancer", "hosts", "groups"))),
    (application_checks.edge, frozenset(("hosts", "groups"))),
    (application_checks.server_names, frozenset()),
    (application_checks.controllers, frozenset(("ingress_controllers", "addons"))),
    (application_checks.node_ports, frozenset(("network",))),
    (application_checks.ports, frozenset(("cluster", "ssh", "groups"))),
    (addon_checks.versions, frozenset(("cluster",))),
    (addon_checks.volumes, frozenset(("addons",))),
    (addon_checks.needs, frozenset(("addons",))),
    (addon_checks.policies, frozenset(("addons", "network"))),
    (addon_checks.names, frozenset()),
    (addon_checks.acme, frozenset(("addons", "charts", "manifests"))),
    (application_checks.api_port, frozenset(("cluster",))),
    (tenant_checks.namespaces, frozenset()),
    (tenant_checks.route_names, frozenset()),
    (tenant_checks.hostnames, frozenset()),
    (tenant_checks.views, frozenset(("tenants", "addons"))),
    (tenant_checks.amounts, frozenset()),
    (tenant_checks.defaults, frozenset()),
    (tenant_checks.isolation, frozenset(("network",))),
)
"""Each check with the sections it depends on. If one is malformed, the check is skipped to avoid false findings."""


def findings(
    inventory: Inventory, cluster: Cluster, *, known: Collection[str] | None, malformed: Collection[str] = ()
) -> Iterator[Finding]:
    """Yield the errors and warnings of all checks that do not depend on a malformed section."""
    checks = CHECKS
    if known is not None:
        checks = (*checks, (settings_checks.version(known), frozenset(("cluster",))))
    for check, needs in checks:
        if needs.isdisjoint(malformed):
            yield from check(inventory, cluster)
