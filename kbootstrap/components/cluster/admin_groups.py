"""The RBAC binding of the administrators' groups in the inventory's `authentication` section."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.manifests import Object

ENTRY = "authentication.admins"
"""The entry name among the objects that the inventory adds to the cluster. No entry of `manifests` has a dot."""

_RBAC = "rbac.authorization.k8s.io"


def admin_objects(cluster: Cluster) -> tuple[Object, ...]:
    """The ClusterRoleBinding that makes the groups cluster-admin; none without groups."""
    groups = dict.fromkeys(cluster.settings.authentication.admins)
    binding = {
        "apiVersion": f"{_RBAC}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "kbootstrap:admin-groups"},
        "roleRef": {"apiGroup": _RBAC, "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"apiGroup": _RBAC, "kind": "Group", "name": group} for group in groups],
    }
    return (binding,) if groups else ()
