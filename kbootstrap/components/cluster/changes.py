"""How a plan describes the change of an object, and which changes lose data."""

from http import HTTPStatus

import yaml

from kbootstrap.components.cluster.lookup import Lookup
from kbootstrap.facts.kubernetes.api import is_builtin
from kbootstrap.masking.data import mask_versions
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.steps.file import diff_text
from kbootstrap.steps.step import MASKED

NAMESPACE = ("", "Namespace")
CRD = ("apiextensions.k8s.io", "CustomResourceDefinition")
STATEFUL_SET = ("apps", "StatefulSet")
SECRET = ("", "Secret")
VOLUME = ("", "PersistentVolume")

HOLDS_DATA = {
    NAMESPACE: "everything in it, its volumes too",
    CRD: "all objects of its kind",
    ("", "PersistentVolumeClaim"): "its data",
    VOLUME: "its data",
}
"""By group and kind, what is deleted along with such an object."""


def describe_deletion(key: ObjectKey) -> str:
    """The plan line for the deletion of an object."""
    cascade = HOLDS_DATA.get(key[:2])
    return f"delete {key}{f' with {cascade}' if cascade else ''}"


def deletion_loss(lookup: Lookup, item: Object) -> str | None:
    """Describe the data lost by deleting an object (its own, or its PVCs'); None if none. If unsure, assume a loss."""
    key, response = ObjectKey.of(item), lookup.get(item)
    if response.status == HTTPStatus.NOT_FOUND:
        return None
    live = response.body if response.status == HTTPStatus.OK else None
    key = ObjectKey.of(live) if live else key
    if key[:2] in HOLDS_DATA:
        return describe_deletion(key)
    claims = lookup.claims()
    if live is None or claims is None:
        may_own = key[:2] == STATEFUL_SET or not is_builtin(item["apiVersion"])
        return f"delete {key} with any claims that it owns" if may_own else None
    owned = [
        claim["metadata"]["name"]
        for claim in claims
        if any(owner["uid"] == live["metadata"]["uid"] for owner in claim["metadata"].get("ownerReferences") or ())
    ]
    return f"delete {key} with the claims that it owns: {', '.join(owned)}" if owned else None


def update_loss(live: Object, wanted: Object, before: Object | None = None) -> str | None:
    """Describe the volume data lost by applying `wanted` to the `live` object; None if nothing is lost.

    `before` is the manifest that was applied last: its fields return to their defaults if `wanted` lacks them.
    """
    key, now = ObjectKey.of(live), live.get("spec") or {}
    if key[:2] == STATEFUL_SET:
        earlier, spec = ((item or {}).get("spec") or {} for item in (before, wanted))
        policy = _merge(*(source.get("persistentVolumeClaimRetentionPolicy") or {} for source in (now, earlier, spec)))
        old, new = _ordinals(now), _ordinals(_merge(now, earlier, spec))
        if policy.get("whenScaled") == "Delete" and (lost := [f"{key.name}-{n}" for n in old if n not in new]):
            change = f"scale {key} from {len(old)} to {len(new)}" if old.start == new.start else f"renumber {key}"
            return f"{change}, which deletes the claims of {', '.join(lost)}"
    if key[:2] == VOLUME and (live.get("status") or {}).get("phase") == "Released":
        policies = [spec.get("persistentVolumeReclaimPolicy") for spec in (now, wanted.get("spec") or {})]
        if policies == ["Retain", "Delete"]:
            return f"set the reclaim policy of the released {key} to Delete, which deletes its data"
    return None


def _merge(live: Object, before: Object, wanted: Object) -> Object:
    return {**live, **dict.fromkeys(before), **wanted}


def _ordinals(spec: Object) -> range:
    """The ordinals of a StatefulSet's pods."""
    start, count = (spec.get("ordinals") or {}).get("start"), spec.get("replicas")
    start = start if isinstance(start, int) else 0
    return range(start, start + (count if isinstance(count, int) else 1))


def describe_change(key: ObjectKey, before: Object | None, now: Object, verb: str = "change") -> str:
    """The plan lines for a change to an object."""
    if not before:
        return f"{verb} {key}"
    old, new = (yaml.safe_dump(item, sort_keys=False) for item in mask_versions(before, now))
    return f"{verb} {key}\n{diff_text(old, new, key.name)}".rstrip()


def fingerprint_text(item: Object) -> str:
    """An object as YAML for a saved plan's fingerprint, which must not depend on a Secret's values or annotations."""
    if item["kind"] == "Secret":
        metadata = {**item["metadata"], "annotations": MASKED}
        item = {**item, "metadata": metadata, "data": MASKED, "stringData": MASKED}
    return yaml.safe_dump(dict(item), sort_keys=False)
