"""Host roles derived from the groups of an Ansible inventory."""

import re

from kbootstrap.model.ansible.listing import Listing

LOAD_BALANCER = "load-balancer"
_TOOL = "((kube|kubernetes|k8s|k3s|rke2)_)?"
_GROUPS = {
    "control-plane": (f"{_TOOL}(control(_?planes?)?|masters?|controllers?)(_nodes?)?|(k3s|rke2)_servers?", "servers?"),
    "worker": (f"{_TOOL}(workers?|agents?|minions?)(_nodes?)?|kube_nodes?", f"{_TOOL}nodes?"),
    "etcd": (f"{_TOOL}etcds?(_nodes?|_servers?)?",),
    LOAD_BALANCER: ("ex_lb|lbs?|load_?balancers?|haproxy|keepalived",),
}
"""The names that kubespray, kubeasz, k3s-ansible, rke2-ansible and the usual kubeadm playbooks give to their groups.

A role's second pattern can also mean every host, so it applies only if the first matches no host.
"""
EXAMPLES = "kube_control_plane, kube_node and etcd, or masters and workers"
BASTIONS = "bastions?"
NON_CLUSTER_GROUPS = "harbor|chrony|calico_rr|local|localhost"
"""Groups outside the cluster: hosts that are only in these are skipped."""


def members(pattern: str, listing: Listing) -> list[str]:
    """Return the hosts of all groups whose name matches the pattern."""
    names = (name for name in listing.groups if re.fullmatch(pattern, name.lower().replace("-", "_")))
    return listing.hosts_of(*names)


def roles_of(listing: Listing) -> dict[str, list[str]]:
    """Return the roles that each host's Ansible groups imply, omitting hosts without a role."""
    by_role = {
        role: set(next(filter(None, (members(pattern, listing) for pattern in patterns)), ()))
        for role, patterns in _GROUPS.items()
    }
    if by_role["etcd"] == by_role["control-plane"]:
        by_role["etcd"] = set()
    roles = {host: [role for role, hosts in by_role.items() if host in hosts] for host in listing.hosts()}
    for host, own in roles.items():
        if len(own) > 1 and LOAD_BALANCER in own:  # kbootstrap's load balancers cannot have another role
            roles[host] = [role for role in own if role != LOAD_BALANCER]
    return {host: own for host, own in roles.items() if own}
