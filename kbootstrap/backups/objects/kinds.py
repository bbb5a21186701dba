"""What Kubernetes does with each kind of object: which ones it generates, and in which order they must be created."""

from collections.abc import Mapping

from kbootstrap.backups.objects.api import Key, Kind
from kbootstrap.facts.kubernetes.api import is_builtin
from kbootstrap.kube.client import Object

NAMESPACE = ("", "Namespace")
CRD = ("apiextensions.k8s.io", "CustomResourceDefinition")
VOLUME, CLAIM = ("", "PersistentVolume"), ("", "PersistentVolumeClaim")
ACCOUNT, SECRET, SERVICE, POD = ("", "ServiceAccount"), ("", "Secret"), ("", "Service"), ("", "Pod")
CONFIG_MAP = ("", "ConfigMap")
JOB, CRONJOB = ("batch", "Job"), ("batch", "CronJob")
STATEFUL_SET = ("apps", "StatefulSet")
WORKLOADS = (("apps", "Deployment"), STATEFUL_SET, ("apps", "DaemonSet"))
CLASSES = {
    "priorityClassName": ("scheduling.k8s.io", "PriorityClass"),
    "runtimeClassName": ("node.k8s.io", "RuntimeClass"),
    "storageClassName": ("storage.k8s.io", "StorageClass"),
    "volumeAttributesClassName": ("storage.k8s.io", "VolumeAttributesClass"),
    "ingressClassName": ("networking.k8s.io", "IngressClass"),
    "deviceClassName": ("resource.k8s.io", "DeviceClass"),
}
"""The built-in classes, by the field that refers to them."""
REVISIONS = (("apps", "ReplicaSet"), ("apps", "ControllerRevision"))
"""The kinds in which workloads keep their rollout history."""

TRANSIENT = {
    ("", "Event"),
    ("events.k8s.io", "Event"),
    ("coordination.k8s.io", "Lease"),
    ("coordination.k8s.io", "LeaseCandidate"),
    ("certificates.k8s.io", "CertificateSigningRequest"),
    ("certificates.k8s.io", "PodCertificateRequest"),
    ("networking.k8s.io", "IPAddress"),
    ("resource.k8s.io", "ResourceSlice"),
    ("storage.k8s.io", "CSINode"),
    ("storage.k8s.io", "CSIStorageCapacity"),
    ("storage.k8s.io", "VolumeAttachment"),
}
"""Kinds that record what is happening, not what is wanted. They are neither compared nor restored."""

_GENERATED_BY_OWNER = {
    POD,
    ("discovery.k8s.io", "EndpointSlice"),
    ("cert-manager.io", "CertificateRequest"),
    ("acme.cert-manager.io", "Order"),
    ("acme.cert-manager.io", "Challenge"),
}
_GENERATED_NAMES = {
    ("ConfigMap", "kube-root-ca.crt"),
    ("ConfigMap", "extension-apiserver-authentication"),
    ("Endpoints", "kubernetes"),
    ("EndpointSlice", "kubernetes"),
}

_OTHER_BUILTIN, _CUSTOM = ("", "other built-in kinds"), ("", "custom resources")
_ORDER = (
    CRD,
    *CLASSES.values(),
    NAMESPACE,
    ACCOUNT,  # the token controller deletes a token Secret whose ServiceAccount is missing
    VOLUME,
    CLAIM,
    _OTHER_BUILTIN,
    ("", "LimitRange"),  # limits apply to new pods, but must not reject objects that are older than they are
    ("", "ResourceQuota"),
    POD,
    *REVISIONS,
    ("", "ReplicationController"),
    *WORKLOADS,
    JOB,
    CRONJOB,
    _CUSTOM,  # an operator must find its Secrets and claims, or it generates new ones
    ("apiregistration.k8s.io", "APIService"),
    *(("admissionregistration.k8s.io", f"{kind}WebhookConfiguration") for kind in ("Mutating", "Validating")),
)


def creation_rank(key: Key) -> int:
    """Return the position of an object's kind in the order of creation."""
    if key.group_kind in _ORDER:
        return _ORDER.index(key.group_kind)
    return _ORDER.index(_OTHER_BUILTIN if is_builtin(f"{key.group}/") else _CUSTOM)


def owner_references(item: Object) -> list[Object]:
    return list(item["metadata"].get("ownerReferences", ()))


def controller_kind(item: Object) -> str:
    """Return the kind of the owner that controls an object; empty if it has none."""
    return next((owner["kind"] for owner in owner_references(item) if owner.get("controller")), "")


def is_generated(item: Object, others: Mapping[Key, Object]) -> bool:
    """Whether a controller creates this object whenever it is needed. `others` includes its namespace's objects."""
    key = Key.of(item)
    if (key.kind, key.name) in _GENERATED_NAMES or any(owner["kind"] == "Pod" for owner in owner_references(item)):
        return True
    if key.group_kind == ("", "Endpoints"):
        service = others.get(Key(*SERVICE, key.namespace, key.name))
        return bool(service and service["spec"].get("selector"))
    if key.group_kind == JOB:
        return controller_kind(item) == "CronJob"
    return key.group_kind in _GENERATED_BY_OWNER and bool(controller_kind(item))


def is_revision(item: Object) -> bool:
    """Whether an object is part of a workload's rollout history."""
    return is_kind(item, *REVISIONS) and bool(controller_kind(item))


def is_finished(item: Object) -> bool:
    """Whether an object is a pod or a Job that has succeeded or failed."""
    status = item.get("status", {})
    if is_kind(item, JOB):
        conditions = status.get("conditions", ())
        return any(
            condition["type"] in ("Complete", "Failed") and condition["status"] == "True" for condition in conditions
        )
    return is_kind(item, POD) and status.get("phase") in ("Succeeded", "Failed")


def partition(item: Object) -> int:
    """Return how many pods of a StatefulSet a rollout leaves as they are; 0 for other objects."""
    strategy = item["spec"]["updateStrategy"] if is_kind(item, STATEFUL_SET) else {}
    return int(strategy.get("rollingUpdate", {}).get("partition", 0))


def outdated_pods(workload: Object) -> int:
    """Return how many pods of a workload have an earlier template than its newest."""
    status = workload["status"]
    if workload["kind"] == "DaemonSet":
        return int(status["currentNumberScheduled"] - status.get("updatedNumberScheduled", 0))
    return int(status.get("replicas", 0) - status.get("updatedReplicas", 0))


def is_terminating(item: Object) -> bool:
    return "deletionTimestamp" in item["metadata"]


def is_token(item: Object) -> bool:
    """Whether an object is the Secret with a ServiceAccount's token."""
    return is_kind(item, SECRET) and item.get("type") == "kubernetes.io/service-account-token"


def helm_release(item: Object) -> str:
    """Return NAMESPACE/NAME of the Helm release whose revision an object records; empty for other objects."""
    if not is_kind(item, SECRET) or item.get("type") != "helm.sh/release.v1":
        return ""
    return f"{item['metadata']['namespace']}/{item['metadata'].get('labels', {}).get('name')}"


def is_kind(item: Object, *kinds: Kind) -> bool:
    return Key.of(item).group_kind in kinds
