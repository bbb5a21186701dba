"""Decide for each object of a backup whether to create, overwrite or skip it in the running cluster."""

import time
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Literal

from kbootstrap.backups.objects import kinds
from kbootstrap.backups.objects.api import Key, Kind, Listing, ObjectApi
from kbootstrap.backups.objects.consequences import describe_grant, find_loss, find_storage_owners, find_warnings
from kbootstrap.backups.objects.dependencies import find_dependencies, is_opt_in
from kbootstrap.backups.objects.kinds import ACCOUNT, CLAIM, CRD, JOB, NAMESPACE, POD, SECRET, SERVICE, VOLUME
from kbootstrap.backups.objects.manifests import comparable, to_manifest
from kbootstrap.backups.objects.rollouts import first_manifest, has_first_manifest
from kbootstrap.backups.objects.scope import with_dependents
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.kube.client import Object

UNFINISHED = "kbootstrap-restoring"
"""The field manager of an object until its owners and original managers are set. The next run finishes such objects."""

DELETION_SECONDS = 90.0
"""Time to wait for deletions in the cluster; pods take 30 s by default."""
POLL_SECONDS = 2.0

_INTERRUPTED = "an interrupted restore wrote it"

Action = Literal["create", "overwrite", "bind", "finish", "skip"]

PlanVolumes = Callable[[Sequence[Object]], Mapping[str, Object]]
"""Takes missing PersistentVolumes, and returns by name the manifests of those whose storage will be restored."""


@dataclass(frozen=True, slots=True)
class ObjectStep:
    """What happens to one object. `note` gives the reason or a consequence; with `warning`, one that may surprise."""

    key: Key
    action: Action
    note: str = ""
    warning: bool = False
    manifest: Object = field(default_factory=dict, repr=False)
    after: tuple[Key, ...] = ()
    """The claims and Secrets that this object's controller would replace with empty or new ones if it came first."""
    loss: str = ""
    """The data that is lost because of this step, which is applied only if the user confirms that."""
    on_request: bool = False
    """Whether the object is missing, and is restored only if the user names it."""
    hides_data: bool = False
    """Whether this is a claim that was recreated with another volume, so that its data does not come back."""


def plan_objects(
    backup: Listing,
    selected: set[Key],
    api: ObjectApi,
    plan_volumes: PlanVolumes,
    emit: Sink,
    seconds: float,
    *,
    overwrite: bool,
    suspend_cronjobs: bool = False,
) -> list[ObjectStep]:
    """Plan the restore of the `selected` objects with their dependents and prerequisites, in the order of creation.

    Waits for `seconds` while any of them is being deleted in the cluster, and then raises PreflightFailed.
    """
    wanted = with_dependents(selected, backup)
    owners = {owner for key in wanted for owner, _ in owner_keys(backup.objects[key], backup)}
    dependencies = find_dependencies(wanted, backup).keys()
    needed = {key.group_kind for key in wanted | owners | dependencies}
    needed |= {NAMESPACE, CRD, VOLUME, CLAIM, POD, ACCOUNT, SECRET, kinds.STATEFUL_SET}
    namespaces = {key.namespace for key in wanted | dependencies} - {""}
    named = {key for key in selected if Key(*NAMESPACE, "", key.namespace) not in selected}
    deadline, announced = time.monotonic() + seconds, False
    while True:
        live = api.read(namespaces, backup.resources.keys() - needed, backup)
        planner = _Planner(backup, live, wanted, named, overwrite, suspend_cronjobs)
        if not (deletions := list(planner.pending_deletions())):
            return planner.plan(plan_volumes)
        if time.monotonic() >= deadline:
            raise PreflightFailed("objects to restore are still being deleted", deletions)
        if not announced:
            emit(Note(f"waiting up to {seconds:.0f} s: {deletions[0].message}"))
            announced = True
        time.sleep(POLL_SECONDS)


def owner_keys(item: Object, listing: Listing) -> Iterator[tuple[Key, Object]]:
    """Yield the key of each of an object's owners, with the reference to it. Owners of unknown kinds are left out."""
    for reference in kinds.owner_references(item):
        if resource := listing.resources.get((reference["apiVersion"].rpartition("/")[0], reference["kind"])):
            namespace = Key.of(item).namespace if resource.namespaced else ""
            yield Key(resource.group, resource.kind, namespace, reference["name"]), reference


def creation_order(key: Key, backup: Listing) -> tuple[int, int, Kind]:
    """Return an object's place in the order of creation: by rank, dependents before their owners, and then by kind."""
    chain = [key]
    while (item := backup.objects.get(chain[-1])) and (owners := [*dict(owner_keys(item, backup))]):
        if owners[0] in chain:
            break
        chain.append(owners[0])
    return kinds.creation_rank(key), -len(chain), key.group_kind


def is_unfinished(live: Object) -> bool:
    """Whether a restore has written an object, but not yet set its owners and field managers."""
    return any(entry.get("manager") == UNFINISHED for entry in live["metadata"].get("managedFields", ()))


def is_default_account(live: Object) -> bool:
    """Whether an object is the ServiceAccount `default` as Kubernetes creates it in every new namespace."""
    key = Key.of(live)
    metadata = {"name": "default", "namespace": key.namespace}
    return comparable(live) == {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}


@dataclass
class _Planner:
    backup: Listing
    live: Listing
    wanted: set[Key]
    named: set[Key]
    """The objects that the user has named, rather than their namespace or owner."""
    overwrite: bool
    suspend_cronjobs: bool

    def pending_deletions(self) -> Iterator[Problem]:
        """Yield a problem for each object whose deletion must end before it can be restored."""
        restored = {key for key in self.wanted if not self._why_left_out(key)}
        for key in sorted(restored | self._prerequisites(restored), key=kinds.creation_rank):
            item = self.live.objects.get(key)
            namespace = self.live.objects.get(Key(*NAMESPACE, "", key.namespace))
            if item is None or (namespace and kinds.is_terminating(namespace)):
                continue
            if kinds.is_terminating(item):
                conditions = item["status"].get("conditions", ()) if key.group_kind == NAMESPACE else ()
                reasons = [condition["message"] for condition in conditions if condition["status"] == "True"]
                reasons += [f"it has the finalizer {name}" for name in item["metadata"].get("finalizers", ())]
                message = f"{key} is terminating{': ' if reasons else ''}{'; '.join(reasons)}"
                yield Problem(message, hint="run this again when it is gone; a finalizer needs its controller to run")
            elif key.group_kind == VOLUME and item["status"].get("phase") == "Released" and _is_disposable(item):
                hint = "run this again when it is gone, or keep its data by setting its reclaim policy to Retain"
                yield Problem(f"{key} is Released, and its provisioner has yet to delete it", hint=hint)

    def plan(self, plan_volumes: PlanVolumes) -> list[ObjectStep]:
        restored = {key for key in self.wanted if not self._why_left_out(key)}
        steps = {key: ObjectStep(key, "skip", self._why_left_out(key)) for key in self.wanted - restored}
        prerequisites = self._prerequisites(restored)
        missing = sorted(key for key in restored | prerequisites if key not in self.live.objects)
        volumes = plan_volumes([self.backup.objects[key] for key in missing if key.group_kind == VOLUME])
        for key in sorted(restored | prerequisites, key=kinds.creation_rank):
            if key.group_kind == VOLUME:
                steps[key] = self._volume(key, volumes.get(key.name))
            elif key not in self.live.objects:
                steps[key] = self._missing(key, steps)
            elif key in restored or is_unfinished(self.live.objects[key]):
                steps[key] = self._existing(key)
        storage_owners = find_storage_owners(self.live)
        steps = {key: self._with_consequences(step, storage_owners) for key, step in steps.items()}
        for key, users in find_dependencies(restored, self.backup).items():
            steps.setdefault(key, self._dependency(key, users, steps))
        data: dict[Key, list[Key]] = {}
        for key, step in steps.items():
            if step.action == "create" and key.group_kind in (CLAIM, SECRET):
                for owner, _ in owner_keys(self.backup.objects[key], self.backup):
                    data.setdefault(owner, []).append(key)
        ordered = sorted(steps, key=lambda key: (creation_order(key, self.backup), key))
        return [self._with_owners(steps[key], steps, data) for key in ordered]

    def _dependency(self, key: Key, users: Sequence[Key], steps: Mapping[Key, ObjectStep]) -> ObjectStep:
        """Plan an object that is not selected, but needed by `users`. It may have been deleted on purpose."""
        stored, live = self.backup.objects[key], self.live.objects.get(key)
        release = kinds.helm_release(self.backup.objects[users[0]])
        reason = f"part of the Helm release {release}" if release else f"needed by {users[0]}"
        if live and is_unfinished(live):
            return ObjectStep(key, "finish", _INTERRUPTED)
        if live and comparable(live) != comparable(stored):
            return ObjectStep(key, "skip", f"{reason}; exists and differs", True)
        if live:
            return ObjectStep(key, "skip", "needed, and exists")
        if is_opt_in(stored) and any(user in steps and steps[user].action != "skip" for user in users):
            return ObjectStep(key, "create", reason, manifest=to_manifest(stored))
        state = "cannot be read" if key.group_kind in self.live.unreadable else "MISSING"
        return ObjectStep(key, "skip", _join(f"{state}, and {reason}", describe_grant(stored)), True, on_request=True)

    def _with_consequences(self, step: ObjectStep, storage_owners: Container[str]) -> ObjectStep:
        if step.action not in ("create", "overwrite"):
            return step
        manifest, notes = step.manifest, []
        if self.suspend_cronjobs and step.key.group_kind == kinds.CRONJOB and not manifest["spec"]["suspend"]:
            manifest["spec"]["suspend"] = True
            notes.append("suspended until you set spec.suspend to false")
        notes += find_warnings(manifest, self.backup, self.live)
        loss = find_loss(manifest, self.live, storage_owners)
        if step.action == "create":
            manifest = first_manifest(self.backup.objects[step.key], self.backup, self.live) or manifest
        warning = step.warning or bool(notes)
        return replace(step, manifest=manifest, note=_join(step.note, *notes), warning=warning, loss=loss)

    def _why_left_out(self, key: Key) -> str:
        """Return why an object is not restored even if it is missing; empty if it is restored."""
        item = self.backup.objects[key]
        if kinds.is_generated(item, self.backup.objects) or key.group_kind == ("", "Node"):
            return "created by a controller when needed"
        if kinds.is_finished(item) and (key.group_kind == POD or "ttlSecondsAfterFinished" in item["spec"]):
            return "had finished"
        if kinds.is_terminating(item) and not self._is_claim_in_use(key):
            return "was being deleted at the selected moment"
        return ""

    def _is_claim_in_use(self, key: Key) -> bool:
        """Whether a pod used a claim or its volume. Deleting them has no effect for as long as that pod runs."""
        if key.group_kind == VOLUME:
            return bool(self.backup.objects[key]["status"].get("phase") == "Bound")
        return key.group_kind == CLAIM and any(
            volume.get("persistentVolumeClaim", {}).get("claimName") == key.name
            for other, pod in self.backup.objects.items()
            if other[:3] == (*POD, key.namespace) and not kinds.is_terminating(pod)
            for volume in pod["spec"].get("volumes", ())
        )

    def _prerequisites(self, keys: set[Key]) -> set[Key]:
        """Return the objects' namespaces and CRDs, and the volumes of claims that lack them."""
        required = set()
        for key in keys:
            required |= {Key(*NAMESPACE, "", key.namespace), Key(*CRD, "", self.backup.resources[key.group_kind].name)}
            if key.group_kind == CLAIM and self._lacks_volume(key):
                required.add(_volume_of(self.backup.objects[key]))
        return required & self.backup.objects.keys()

    def _lacks_volume(self, claim: Key) -> bool:
        """Whether a claim is missing, or still waits for the volume that an earlier run could not restore."""
        live, volume = self.live.objects.get(claim), _volume_of(self.backup.objects[claim])
        if live is None or (volume in self.live.objects and is_unfinished(self.live.objects[volume])):
            return True
        return live["status"].get("phase") == "Pending" and _volume_of(live) == volume

    def _volume(self, key: Key, with_data: Object | None) -> ObjectStep:
        """Plan a PersistentVolume. The step has a warning if its claim cannot use it."""
        stored, live = self.backup.objects[key], self.live.objects.get(key)
        if with_data:
            return ObjectStep(key, "create", manifest=to_manifest(with_data))
        if live is None and _is_disposable(stored):
            return ObjectStep(key, "skip", "its storage was deleted with it, and there is no backup of its data", True)
        if live is None:
            return ObjectStep(key, "create", "uses the data that is on its storage now", manifest=to_manifest(stored))
        claim, holder = _claim_of(stored), _claim_of(live)
        if claim and holder not in (None, claim):
            return ObjectStep(key, "skip", f"now belongs to {holder}", True)
        is_reserved = holder is not None and "uid" not in live["spec"]["claimRef"]
        if claim and claim in self.wanted and claim not in self.live.objects and not is_reserved:
            reference = {**to_manifest(stored)["spec"]["claimRef"], "uid": None, "resourceVersion": None}
            patch = {"spec": {"claimRef": reference}}
            return ObjectStep(key, "bind", f"to {claim}, with the data that it has now", manifest=patch)
        return ObjectStep(key, "finish", _INTERRUPTED) if is_unfinished(live) else ObjectStep(key, "skip", "exists")

    def _missing(self, key: Key, steps: Mapping[Key, ObjectStep]) -> ObjectStep:
        stored = self.backup.objects[key]
        step = ObjectStep(key, "create", manifest=to_manifest(stored))
        if reason := self._why_obsolete(stored):
            return ObjectStep(key, "skip", reason)
        spec = step.manifest.get("spec", {})
        note, warning = "", False
        if key.group_kind in self.live.unreadable:
            note, warning = f"unless it exists: {self.live.unreadable[key.group_kind]}", True
        elif key.group_kind == CLAIM and "volumeName" in spec:
            volume = steps.get(_volume_of(stored), ObjectStep(_volume_of(stored), "skip", "is not in the backup", True))
            if volume.warning:
                del spec["volumeName"]
                note, warning = f"gets a new, empty volume ({volume.key}: {volume.note})", True
        elif key.group_kind == JOB and kinds.is_finished(stored):
            spec["suspend"], note = True, "as finished; it does not run again"
        elif key.group_kind == SERVICE and spec.get("clusterIP", "None") != "None":
            ports = [str(port["nodePort"]) for port in spec.get("ports", ()) if "nodePort" in port]
            note = f"with {spec['clusterIP']}{' and node port ' if ports else ''}{', '.join(ports)}, if free"
        elif key.group_kind == ACCOUNT and key in self._accounts_in_use:
            note, warning = "restart the pods that use it: their tokens are for the deleted account", True
        elif kinds.is_token(stored) and not self._has_same_account(stored):
            step.manifest["metadata"]["annotations"].pop("kubernetes.io/service-account.uid", None)
            step.manifest.get("data", {}).pop("token", None)
            note, warning = "gets a new token: the old one is for the deleted ServiceAccount", True
        elif kinds.is_token(stored) or (key.group_kind == SECRET and stored["type"] == "bootstrap.kubernetes.io/token"):
            # Leaving out the token does not help: for the same account and Secret name, the same one is issued.
            note, warning = "its deletion revoked the token; restoring it makes the token valid again", True
            if key not in self.named:
                return ObjectStep(key, "skip", note, True, on_request=True)
        return replace(step, note=note, warning=warning)

    def _why_obsolete(self, stored: Object) -> str:
        """Return why a missing entry of a history must stay missing: the history has moved on in the cluster."""
        for owner, _ in owner_keys(stored, self.backup) if kinds.is_revision(stored) else ():
            if owner in self.live.objects or owner not in self.wanted or self._why_left_out(owner):
                return "rollout history of a workload that is not created"
        if (release := kinds.helm_release(stored)) and release in self._changed_releases:
            return f"Helm has changed the release {release} since"
        return ""

    @cached_property
    def _changed_releases(self) -> set[str]:
        return {
            kinds.helm_release(item)
            for key, item in self.live.objects.items()
            if item.get("data") != self.backup.objects.get(key, {}).get("data")
        }

    def _existing(self, key: Key) -> ObjectStep:
        stored, live = self.backup.objects[key], self.live.objects[key]
        manifest = to_manifest(stored)
        if key.group_kind == SERVICE:
            fixed = ("clusterIP", "clusterIPs", "healthCheckNodePort")
            manifest["spec"] |= {
                name: live["spec"][name] for name in fixed if name in live["spec"].keys() & stored["spec"]
            }
        differs = comparable(manifest) != comparable(live)
        is_fixed = key.group_kind in (CLAIM, POD, JOB) or kinds.is_token(live) or kinds.is_revision(stored)
        is_fixed = is_fixed or bool(kinds.helm_release(live))
        is_placeholder = is_default_account(live) and live["metadata"]["uid"] != stored["metadata"]["uid"]
        is_fixed = is_fixed or (
            key.group_kind == kinds.STATEFUL_SET and is_unfinished(live) and has_first_manifest(live)
        )
        if differs and not is_fixed and (self.overwrite or is_placeholder):
            return ObjectStep(key, "overwrite", manifest=manifest)
        if is_unfinished(live):
            return ObjectStep(key, "finish", _INTERRUPTED)
        if key.group_kind == CLAIM and stored["spec"].get("volumeName") not in (None, live["spec"].get("volumeName")):
            return ObjectStep(key, "skip", "exists with another volume", True, hides_data=True)
        if differs and not is_fixed:
            return ObjectStep(key, "skip", "exists and differs; --overwrite replaces it", True)
        return ObjectStep(key, "skip", "exists and differs, but is never overwritten" if differs else "exists")

    def _with_owners(
        self, step: ObjectStep, steps: Mapping[Key, ObjectStep], data: Mapping[Key, Sequence[Key]]
    ) -> ObjectStep:
        """Add what a step waits for, and its missing owners. `data` has the claims and Secrets to create, by owner."""
        if step.action != "create":
            return step
        key, stored = step.key, self.backup.objects[step.key]
        templates = stored["spec"].get("volumeClaimTemplates", ()) if key.group_kind == kinds.STATEFUL_SET else ()
        stems = (Key(*CLAIM, key.namespace, f"{template['metadata']['name']}-{key.name}") for template in templates)
        claims = (claim for stem in stems for claim in self.backup.numbered(stem))
        created = (claim for claim in claims if claim in steps and steps[claim].action == "create")
        after = tuple(sorted({*created, *(data.get(key, ()) if key.group else ())}))
        notes = [
            f"without its owner {owner}, which does not exist"
            for owner, _ in owner_keys(stored, self.backup)
            if owner not in self.live.objects and (owner not in steps or steps[owner].action == "skip")
        ]
        return replace(step, after=after, note=_join(step.note, *notes))

    @cached_property
    def _accounts_in_use(self) -> set[Key]:
        pods = ((key, item) for key, item in self.live.objects.items() if key.group_kind == POD)
        return {Key(*ACCOUNT, key.namespace, pod["spec"].get("serviceAccountName", "")) for key, pod in pods}

    def _has_same_account(self, token: Object) -> bool:
        annotations = token["metadata"]["annotations"]
        key = Key(*ACCOUNT, token["metadata"]["namespace"], annotations["kubernetes.io/service-account.name"])
        account = self.live.objects.get(key)
        return bool(account and account["metadata"]["uid"] == annotations.get("kubernetes.io/service-account.uid"))


def _join(*notes: str) -> str:
    return "; ".join(filter(None, notes))


def _volume_of(claim: Object) -> Key:
    return Key(*VOLUME, "", claim["spec"].get("volumeName", ""))


def _claim_of(volume: Object) -> Key | None:
    reference = volume["spec"].get("claimRef")
    return Key(*CLAIM, reference["namespace"], reference["name"]) if reference else None


def _is_disposable(volume: Object) -> bool:
    """Whether a provisioner deletes a PersistentVolume and its storage when its claim is deleted."""
    provisioned = "pv.kubernetes.io/provisioned-by" in volume["metadata"].get("annotations", {})
    return provisioned and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
