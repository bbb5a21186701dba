"""Members of a tenant: the groups that give them their rights, and the namespaces where they have them."""

from collections.abc import Collection
from dataclasses import dataclass

from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.mistakes import did_you_mean


@dataclass(frozen=True, slots=True)
class Membership:
    """What a member's kubeconfig says."""

    groups: tuple[str, ...]
    namespaces: tuple[str, ...] = ()


def membership(cluster: Cluster, name: str, groups: Collection[str] = ()) -> Membership:
    """Membership in these groups of a tenant; by default its first `edit` group, else its first `admin` group.

    Raises InvalidInput if there is no such group.
    """
    tenants = cluster.settings.tenants
    if name not in tenants:
        better = did_you_mean(name, tenants)
        known = f"tenants: {', '.join(tenants)}" if tenants else "`tenants` is where they belong"
        raise InvalidInput(f"the inventory has no tenant {name}", hint=f"did you mean {better!r}?" if better else known)
    access = {namespace: tenants[name].rules(namespace).access for namespace in tenants[name].namespaces}
    known_groups = dict.fromkeys(group for one in access.values() for _, said in one for group in said)
    editors = [group for one in access.values() for group in one.edit]
    admins = [group for one in access.values() for group in one.admin]
    chosen = tuple(groups or (editors or admins)[:1])
    strangers = [group for group in chosen if group not in known_groups]
    if strangers or not chosen:
        what = f"{', '.join(strangers)} has no rights there" if strangers else "no group may edit there"
        hint = (
            f"--group with one of: {', '.join(known_groups)}"
            if known_groups
            else f"tenants.{name}.access: {{edit: [GROUP]}}"
        )
        raise InvalidInput(f"tenant {name}: {what}", hint=hint)
    open_to_them = (namespace for namespace, one in access.items() if any({*chosen} & {*said} for _, said in one))
    return Membership(chosen, tuple(open_to_them))
