"""Stored objects as manifests: without the fields that the cluster assigns, and that are wrong for a new object."""

from copy import deepcopy

from kbootstrap.backups.objects.kinds import CLAIM, JOB, POD, VOLUME, is_kind
from kbootstrap.facts.kubernetes.api import is_builtin
from kbootstrap.kube.client import Object

_METADATA = ("name", "generateName", "namespace", "labels", "annotations", "finalizers")
_ASSIGNED_ANNOTATIONS = (
    "pv.kubernetes.io/bind-completed",  # with it, a claim is Lost unless its volume already has the claim's UID
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
)
_DELETION_FINALIZERS = ("foregroundDeletion", "orphan")
_JOB_UID_LABELS = ("controller-uid", "batch.kubernetes.io/controller-uid")
_VOLATILE_ANNOTATIONS = (
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "kubectl.kubernetes.io/last-applied-configuration",  # repeats the object, including a Secret's values
)


def to_manifest(stored: Object) -> Object:
    """Return the manifest that creates an object again, without its owner references."""
    item = deepcopy(stored)
    metadata = item["metadata"] = {name: item["metadata"][name] for name in _METADATA if name in item["metadata"]}
    _remove(metadata.get("annotations", {}), *_ASSIGNED_ANNOTATIONS)
    metadata["finalizers"] = [name for name in metadata.get("finalizers", ()) if name not in _DELETION_FINALIZERS]
    if is_builtin(item["apiVersion"]):  # a custom resource without a status subresource keeps its status
        _remove(item, "status")
    spec = item.get("spec", {})
    if is_kind(item, VOLUME):
        _remove(spec.get("claimRef", {}), "uid", "resourceVersion")
    elif is_kind(item, CLAIM) and "volumeName" in spec:
        _remove(spec, "dataSource", "dataSourceRef")  # the volume has been populated
    elif is_kind(item, POD):
        _remove(spec, "ephemeralContainers", "priority", *(() if _has_fixed_node(stored) else ("nodeName",)))
    elif is_kind(item, JOB) and not spec.get("manualSelector"):
        _remove(spec, "selector")
        for labelled in (item, spec["template"]):
            _remove(labelled.get("metadata", {}).get("labels", {}), *_JOB_UID_LABELS)
    return item


def comparable(stored: Object) -> Object:
    """Return what matters when two versions of an object are compared. A recreated object equals its original."""
    item = to_manifest(stored)
    _remove(item, "status")
    _remove(item["metadata"].get("annotations", {}), *_VOLATILE_ANNOTATIONS)
    _remove(item["metadata"], "finalizers")
    item["metadata"] = {name: value for name, value in item["metadata"].items() if value}
    return item


def _has_fixed_node(pod: Object) -> bool:
    """Whether a pod's author chose its node. The scheduler's choice is not recorded in the managed fields."""
    managers = pod["metadata"].get("managedFields", ())
    return any("f:nodeName" in manager.get("fieldsV1", {}).get("f:spec", {}) for manager in managers)


def _remove(fields: Object, *names: str) -> None:
    for name in names:
        fields.pop(name, None)
