"""Tenant membership: the groups that grant RBAC permissions, and the namespaces where they apply."""

from collections.abc import Collection
from dataclasses import dataclass

from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.tenants import Tenant
from kbootstrap.model.validation.schema_errors import did_you_mean


@dataclass(frozen=True, slots=True)
class Membership:
    """The groups and namespaces in a tenant member's kubeconfig."""

    groups: tuple[str, ...]
    namespaces: tuple[str, ...] = ()


def find_tenant(cluster: Cluster, name: str) -> Tenant:
    """Return the tenant with this name. Raises InvalidInput."""
    tenants = cluster.settings.tenants
    if name not in tenants:
        suggestion = did_you_mean(name, tenants)
        known = f"tenants: {', '.join(tenants)}" if tenants else "define it under `tenants`"
        raise InvalidInput(
            f"the inventory has no tenant {name}", hint=f"did you mean {suggestion!r}?" if suggestion else known
        )
    return tenants[name]


def membership(cluster: Cluster, name: str, groups: Collection[str] = ()) -> Membership:
    """Return the tenant's `groups` and the namespaces they can access, for a member's kubeconfig.

    The default is the first `edit` group, else the first `admin` group. Raises InvalidInput if there is no such group.
    """
    tenant = find_tenant(cluster, name)
    access = {namespace: tenant.rules(namespace).access for namespace in tenant.namespaces}
    known_groups = dict.fromkeys(group for roles in access.values() for _, granted in roles for group in granted)
    editors = [group for roles in access.values() for group in roles.edit]
    admins = [group for roles in access.values() for group in roles.admin]
    chosen = tuple(groups or (editors or admins)[:1])
    unknown = [group for group in chosen if group not in known_groups]
    if unknown or not chosen:
        what = f"{', '.join(unknown)} has no permissions there" if unknown else "no group has edit access"
        hint = (
            f"--group with one of: {', '.join(known_groups)}"
            if known_groups
            else f"tenants.{name}.access: {{edit: [GROUP]}}"
        )
        raise InvalidInput(f"tenant {name}: {what}", hint=hint)
    accessible = (
        namespace for namespace, roles in access.items() if any({*chosen} & {*granted} for _, granted in roles)
    )
    return Membership(chosen, tuple(accessible))
