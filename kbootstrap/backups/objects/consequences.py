"""What follows from writing an object: access that is granted, work that runs again, and data that is deleted."""

from collections.abc import Container, Iterator
from datetime import UTC, datetime

from kbootstrap.backups.objects import kinds
from kbootstrap.backups.objects.api import RBAC, Key, Listing
from kbootstrap.backups.objects.cronjobs import due_cronjobs
from kbootstrap.backups.objects.kinds import CLAIM, CRONJOB, JOB, POD, SECRET, STATEFUL_SET
from kbootstrap.backups.objects.rollouts import first_manifest, pod_ordinals
from kbootstrap.components.cluster.changes import update_loss
from kbootstrap.components.cluster.secret_values import overwrite_loss, secret_data
from kbootstrap.facts.kubernetes.api import is_builtin
from kbootstrap.kube.client import Object


def describe_grant(item: Object) -> str:
    """Say which access a role or a binding grants; empty for other objects."""
    if Key.of(item).group != RBAC:
        return ""
    if "roleRef" not in item:
        return "grants its permissions to all who are bound to it"
    subjects = (
        str(Key("", subject["kind"], subject.get("namespace", ""), subject["name"]))
        for subject in item.get("subjects", ())
    )
    return f"grants {item['roleRef']['kind']} {item['roleRef']['name']} to {', '.join(subjects) or 'nobody'}"


def find_warnings(manifest: Object, backup: Listing, live: Listing) -> Iterator[str]:
    """Yield what may surprise when a manifest from the backup is created or overwrites the live object."""
    key = Key.of(manifest)
    stored, existing, spec = backup.objects[key], live.objects.get(key), manifest.get("spec", {})
    if grant := describe_grant(stored):
        yield grant
    elif key[:2] in (JOB, POD) and not spec.get("suspend") and spec.get("restartPolicy") != "Always":
        yield "had not finished, and runs again from the start"
    elif key.group_kind == CRONJOB:
        # The controller counts missed runs from the creation or the live status, not from the backup's.
        if due_cronjobs([{**(existing or stored), "spec": spec}], datetime.now(UTC)):
            yield (
                "is due, and runs at once; --suspend-cronjobs prevents that"
                if existing
                else "was due since the backup; it next runs on its schedule"
            )
        if not existing and stored["status"].get("active"):
            yield "its Job that was running is not started again"
    elif key.group_kind in kinds.WORKLOADS:
        outdated = kinds.outdated_pods(stored)
        if existing and kinds.partition(stored):
            yield "the pods below its partition keep their current template"
        elif not existing and first_manifest(stored, backup, live):
            yield "the pods below its partition get the template from before the rollout, as they had"
        elif outdated and not spec.get("paused"):
            yield f"{outdated} of its pods had an earlier template; all new pods get the newest"


def find_loss(manifest: Object, live: Listing, storage_owners: Container[str]) -> str:
    """Describe the data that is lost when a manifest is written; empty if none. See `find_storage_owners`."""
    key, spec = Key.of(manifest), manifest.get("spec", {})
    existing = live.objects.get(key)
    if existing and key.group_kind == SECRET:
        emptied = dict.fromkeys(secret_data(existing))  # the whole Secret is replaced
        return overwrite_loss(existing, {**manifest, "data": emptied | secret_data(manifest)}) or ""
    if existing and not is_builtin(manifest["apiVersion"]):
        may_scale = existing["metadata"]["uid"] in storage_owners and spec != existing.get("spec", {})
        return f"overwrite {key}, whose operator may delete claims if that scales it down" if may_scale else ""
    if key.group_kind == ("autoscaling", "HorizontalPodAutoscaler"):
        reference = spec["scaleTargetRef"]
        target = live.objects.get(Key("apps", reference["kind"], key.namespace, reference["name"]))
        loss = update_loss(target, {"spec": {"replicas": spec["maxReplicas"]}}) if target else None
        return f"let {key} {loss}" if loss else ""
    if key.group_kind != STATEFUL_SET:
        return ""
    if not existing and (orphans := pod_ordinals(key, live)):  # a new StatefulSet adopts them
        count = max(orphans) - min(orphans) + 1
        existing = {**manifest, "spec": {"replicas": count, "ordinals": {"start": min(orphans)}}}
    return (update_loss(existing, manifest, existing) or "") if existing else ""


def find_storage_owners(live: Listing) -> set[str]:
    """Return the UIDs of the objects that own a claim or a StatefulSet, directly or through others."""
    by_uid = {item["metadata"]["uid"]: item for item in live.objects.values()}
    dependents = [item for key, item in live.objects.items() if key.group_kind in (CLAIM, STATEFUL_SET)]
    owners = set[str]()
    while dependents:
        uids = {reference["uid"] for reference in kinds.owner_references(dependents.pop())} - owners
        owners |= uids
        dependents += (by_uid[uid] for uid in uids if uid in by_uid)
    return owners
