"""The record of an issued kubeconfig, and the RBAC objects that give it permissions.

Kubernetes cannot revoke a certificate. So a revocable kubeconfig works only while its own ClusterRoleBinding has a
subject, and revocation removes that. The binding does one of three things:

- For an administrator, it makes the certificate's unique user name cluster-admin.
- For a `direct` kubeconfig, it makes the apiservers' webhook pass it: see components/control_plane/authorization.py.
- Otherwise, it lets the certificate's unique user name impersonate the user and groups that the kubeconfig is for.
"""

import json
import re
from dataclasses import dataclass
from datetime import datetime
from typing import Self

from kbootstrap.components.control_plane.apiserver_config import KUBELET_CLIENT_USER
from kbootstrap.components.control_plane.authorization import GROUP_PREFIX
from kbootstrap.formats import from_value, to_value
from kbootstrap.model.objects.manifests import Object

RBAC = "rbac.authorization.k8s.io"
RECORD = "kbootstrap.io/kubeconfig"
"""The label of a kubeconfig's objects, and the annotation of its binding that holds the record."""

ID_BYTES = 4
COMMON_NAME_BYTES = 64
_USER_BYTES = 44
"""The part of a user's name that fits into a unique common name."""


@dataclass(frozen=True, slots=True)
class IssuedKubeconfig:
    """A kubeconfig that was issued. Holds no secret. Times are ISO 8601 in UTC, and `revoked` is empty until then."""

    id: str
    user: str
    groups: tuple[str, ...]
    admin: bool
    """Whether it is bound to cluster-admin."""
    revocable: bool
    """If not, its certificate names the user and groups themselves."""
    issued: str
    issued_by: str
    expires: str
    ca_key: str
    """The key ID of the CA that signed it, which stays the same when the CA's certificate is reissued."""
    revoked: str = ""
    deferred: bool = False
    """Whether it was issued while the API was down, so that `up` must create its binding."""
    direct: bool = False
    """Whether it is revocable although its certificate names the user and groups themselves."""

    @classmethod
    def parse(cls, text: str | bytes) -> Self | None:
        """Parse a stored record; None if it is damaged."""
        try:
            record = from_value(cls, json.loads(text))
            has_zone = datetime.fromisoformat(record.expires).tzinfo is not None
            return record if has_zone and re.fullmatch(r"[0-9a-f]+", record.id) and record.identity else None
        except ValueError, TypeError, AttributeError:
            return None

    def to_json(self) -> str:
        return json.dumps(to_value(self))

    @property
    def identity(self) -> str:
        """The user name in its certificate."""
        if self.direct or not self.revocable:
            return self.user
        return f"kbootstrap:{self.user.encode()[:_USER_BYTES].decode(errors='ignore')}:{self.id}"

    @property
    def certificate_groups(self) -> tuple[str, ...]:
        """The groups in its certificate."""
        return (*self.groups, self.object_name) if self.direct else () if self.revocable else self.groups

    @property
    def impersonates(self) -> bool:
        """Whether it works only in clients that support `as` and `as-groups`."""
        return self.revocable and not (self.admin or self.direct)

    @property
    def subject(self) -> str:
        """The user that its binding names."""
        return KUBELET_CLIENT_USER if self.direct else self.identity

    @property
    def impersonated_user(self) -> str:
        """The user whom its binding lets the subject impersonate."""
        return self.object_name if self.direct else self.user

    @property
    def object_name(self) -> str:
        """The name of its ClusterRoleBinding and ClusterRole."""
        return f"{GROUP_PREFIX}{self.id}"

    @property
    def needs_binding(self) -> bool:
        """Whether its binding should name its subject."""
        return self.revocable and not self.revoked

    def is_expired(self, now: datetime) -> bool:
        return datetime.fromisoformat(self.expires) <= now


def rbac_objects(record: IssuedKubeconfig) -> list[Object]:
    """Return a kubeconfig's ClusterRole, if it needs one, and its binding.

    A revoked or irrevocable kubeconfig has a binding without subjects, which only stores the record.
    """
    metadata = {"name": record.object_name, "labels": {RECORD: record.id}}
    binding = {
        "apiVersion": f"{RBAC}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {**metadata, "annotations": {RECORD: record.to_json()}},
        "roleRef": {
            "apiGroup": RBAC,
            "kind": "ClusterRole",
            "name": "cluster-admin" if record.admin else record.object_name,
        },
        "subjects": [{"apiGroup": RBAC, "kind": "User", "name": record.subject}] if record.needs_binding else [],
    }
    if record.admin or not record.needs_binding:
        return [binding]
    user, groups = record.impersonated_user, () if record.direct else record.groups
    rules = [
        {"apiGroups": [""], "resources": [resource], "verbs": ["impersonate"], "resourceNames": list(names)}
        for resource, names in (("users", (user,)), ("groups", groups))
        if names  # a rule without names would allow all
    ]
    return [{"apiVersion": f"{RBAC}/v1", "kind": "ClusterRole", "metadata": metadata, "rules": rules}, binding]
