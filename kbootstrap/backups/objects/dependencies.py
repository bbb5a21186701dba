"""The other objects of a backup that an application needs: those it refers to, and those that refer to it."""

from collections import defaultdict, deque
from collections.abc import Iterator

from kbootstrap.backups.objects import kinds
from kbootstrap.backups.objects.api import RBAC, Key, Kind, Listing
from kbootstrap.backups.objects.kinds import ACCOUNT, CLAIM, NAMESPACE, SECRET, SERVICE
from kbootstrap.kube.client import Object

_FIELDS: dict[str, Kind] = {
    **kinds.CLASSES,
    "volume.beta.kubernetes.io/storage-class": kinds.CLASSES["storageClassName"],
    "kubernetes.io/ingress.class": kinds.CLASSES["ingressClassName"],
    "gatewayClassName": ("gateway.networking.k8s.io", "GatewayClass"),
    "volumeSnapshotClassName": ("snapshot.storage.k8s.io", "VolumeSnapshotClass"),
    "resourceClaimTemplateName": ("resource.k8s.io", "ResourceClaimTemplate"),
    "serviceAccountName": ACCOUNT,
    "claimName": CLAIM,
    **dict.fromkeys(("issuerRef", "cert-manager.io/cluster-issuer"), ("cert-manager.io", "ClusterIssuer")),
    **dict.fromkeys(("driver", "provisioner"), ("storage.k8s.io", "CSIDriver")),
    **dict.fromkeys(("service", "serviceName"), SERVICE),
    **dict.fromkeys(("configMap", "configMapRef", "configMapKeyRef"), kinds.CONFIG_MAP),
    **dict.fromkeys(("secret", "secretName", "secretRef", "secretKeyRef", "imagePullSecrets"), SECRET),
}
"""The kind that a field or an annotation refers to, at any depth. Custom resources use the same names."""
_NO_REFERENCES = ("data", "labels", "matchLabels", "selector", "managedFields", "status", "schema")
_DEFAULT_CLASS = "kubernetes.io/is-default-class"


def find_dependencies(keys: set[Key], backup: Listing) -> dict[Key, list[Key]]:
    """Return the backup's other objects that `keys` need, directly or not, each with the objects that need it."""
    attached = defaultdict(list)
    releases = {name: key for key in sorted(keys) if (name := kinds.helm_release(backup.objects[key]))}
    for key in sorted(backup.objects.keys() - keys):
        for other in _attached_to(backup.objects[key], releases):
            attached[other].append(key)
    users: dict[Key, list[Key]] = defaultdict(list)
    pending = deque(sorted(key for key in keys if not kinds.is_revision(backup.objects[key])))
    while pending:
        user = pending.popleft()
        for key in (*_references(backup.objects[user], user.namespace), *attached[user]):
            if key in backup.objects and key not in keys and not kinds.is_generated(backup.objects[key], {}):
                if key not in users:
                    pending.append(key)
                users[key].append(user)
    return dict(users)


def is_opt_in(item: Object) -> bool:
    """Whether an object is a class that affects only the objects that name it."""
    annotations = item["metadata"].get("annotations", {})
    is_default = any(name.endswith(_DEFAULT_CLASS) and value == "true" for name, value in annotations.items())
    return kinds.is_kind(item, *kinds.CLASSES.values()) and not (is_default or item.get("globalDefault"))


def _references(value: object, namespace: str, field: str = "") -> Iterator[Key]:
    """Yield the keys that a value may refer to: in the namespace and cluster-wide, since a kind has one scope."""
    if isinstance(value, list):
        for entry in value:
            yield from _references(entry, namespace, field)
    elif isinstance(value, dict):
        kind = (RBAC, str(value.get("kind"))) if field == "roleRef" else _FIELDS.get(field)
        if kind and "name" in value:
            yield from (Key(*kind, str(scope), str(value["name"])) for scope in (value.get("namespace", namespace), ""))
        for name, entry in value.items():
            if name not in _NO_REFERENCES:
                yield from _references(entry, namespace, name)
    elif isinstance(value, str) and field in _FIELDS:
        yield from _references({"name": value}, namespace, field)


def _attached_to(item: Object, releases: dict[str, Key]) -> Iterator[Key]:
    """Yield what an object is part of: its Helm release, a binding's accounts, or a webhook's Services."""
    key, annotations = Key.of(item), item["metadata"].get("annotations", {})
    release = "/".join(annotations.get(f"meta.helm.sh/release-{part}", "") for part in ("namespace", "name"))
    if release in releases:
        yield releases[release]
    for subject in item.get("subjects", ()) if key.group == RBAC else ():
        match subject["kind"], subject["name"].split(":"):
            case "ServiceAccount", [name]:
                yield Key(*ACCOUNT, subject.get("namespace", key.namespace), name)
            case "User", ["system", "serviceaccount", namespace, name]:
                yield Key(*ACCOUNT, namespace, name)
            case "Group", ["system", "serviceaccounts", namespace]:
                yield Key(*NAMESPACE, "", namespace)
    if not key.namespace:
        yield from (other for other in _references(item, "") if other.group_kind == SERVICE)
