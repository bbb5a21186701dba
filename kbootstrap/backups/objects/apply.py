"""Write planned objects to the cluster.

An object is created without owner references, because the garbage collector deletes an object whose owners' UIDs do not
exist. As soon as its owners exist, it is finished: it gets their new UIDs, and its original field managers, so that
later server-side applies do not conflict with the restore. That takes a second request, since the apiserver assigns
every field of a new object to its creator; `single_writes` has the exceptions. Objects with the same place in the order
are written in parallel.
"""

import re
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from http import HTTPStatus

from kbootstrap.backups.objects import kinds
from kbootstrap.backups.objects.api import PARALLEL_REQUESTS, USER, Key, Listing, ObjectApi, version_of
from kbootstrap.backups.objects.manifests import comparable, to_manifest
from kbootstrap.backups.objects.plan import (
    UNFINISHED,
    ObjectStep,
    creation_order,
    is_default_account,
    is_unfinished,
    owner_keys,
)
from kbootstrap.backups.objects.rollouts import has_first_manifest
from kbootstrap.backups.objects.single_writes import single_write
from kbootstrap.events import HERE, ChangeMade, Note, Progress, Sink
from kbootstrap.grouping import grouped
from kbootstrap.kube.client import ApiError, Object

PHASE = "objects"

RETRY_SECONDS = 60.0
"""Time for a new CRD to be served, or for the pods of a restored admission webhook to start."""
PAUSE_SECONDS = 1.0

_TRANSIENT_STATUSES = (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT, HTTPStatus.TOO_MANY_REQUESTS)
_TRANSIENT_MESSAGES = re.compile("status unknown for quota|error looking up service account")


def apply_steps(
    steps: Sequence[ObjectStep], backup: Listing, api: ObjectApi, emit: Sink, seconds: float
) -> dict[Key, str]:
    """Apply the steps in order, and return the reason for each object that was not restored. Raises Unreachable.

    An object that the API rejects does not stop the others. Transient errors are retried for `seconds`.
    """
    writer = _Writer([step for step in steps if step.action != "skip"], backup, api, emit)
    writer.advance_all()
    deadline = time.monotonic() + seconds
    while any(map(_is_transient, writer.errors.values())) and time.monotonic() < deadline:
        time.sleep(PAUSE_SECONDS)
        writer.advance_all()
    failures = {step.key: writer.errors[step.key].message for step in steps if step.key in writer.errors}
    for key, step in writer.unwritten.items():
        missing = ", ".join(str(other) for other in step.after if other in writer.unwritten)
        failures.setdefault(key, f"not created, because its controller would replace the missing {missing}")
    return failures


class _Writer:
    """The progress of a restore. Each object is first unwritten, then unfinished, and then done."""

    def __init__(self, steps: Sequence[ObjectStep], backup: Listing, api: ObjectApi, emit: Sink) -> None:
        self.total, self.backup, self.api, self.emit = len(steps), backup, api, emit
        self.batches = grouped(steps, lambda step: creation_order(step.key, backup)).values()
        self.unwritten = {step.key: step for step in steps if step.action != "finish"}
        self.unfinished = {step.key for step in steps if step.action == "finish"}
        self.errors: dict[Key, ApiError] = {}
        self.dependents: dict[Key, list[ObjectStep]] = defaultdict(list)
        for step in steps:
            for owner in self._owners(step.key):
                self.dependents[owner].append(step)

    def advance_all(self) -> None:
        """Go through the order once."""
        with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
            for batch in self.batches:
                self._advance_each(pool, batch)
                waiting = {one.key: one for step in batch for one in self.dependents[step.key]}
                self._advance_each(pool, [step for key, step in waiting.items() if key in self.unfinished])

    def _advance_each(self, pool: ThreadPoolExecutor, steps: Iterable[ObjectStep]) -> None:
        pending = [step for step in steps if step.key in self.unwritten or step.key in self.unfinished]
        for _ in pool.map(self._advance, pending):  # an exception cancels the steps that have not begun
            self.emit(Progress(PHASE, self.total - len(self.unwritten), self.total, "steps", activity="writing"))

    def _advance(self, step: ObjectStep) -> None:
        """Write and finish an object as far as the objects that it waits for allow, and record an error."""
        key = step.key
        if key in self.errors and not _is_transient(self.errors[key]):
            return
        self.errors.pop(key, None)
        try:
            if key in self.unwritten and self.unwritten.keys().isdisjoint(step.after):
                if self._write(step):
                    self.unfinished.add(key)
                del self.unwritten[key]
            if key in self.unfinished and self.unwritten.keys().isdisjoint(self._owners(key)):
                self._finish(key)
                self.unfinished.remove(key)
        except ApiError as error:
            self.errors[key] = error

    def _write(self, step: ObjectStep) -> bool:
        """Create, overwrite or bind an object, and return whether it has to be finished."""
        key = step.key
        if step.action == "create" and self._create_whole(step):
            self.emit(ChangeMade(PHASE, HERE, f"{step.action} {key}"))
            return False
        if step.action == "bind":
            self.api.send("PATCH", f"{self._path(key)}?fieldManager={USER.common_name}", step.manifest)
        elif (live := self._create_or_find(step)) is None:
            pass
        elif step.action == "overwrite" or is_default_account(live):
            kept = ("resourceVersion", "ownerReferences", "finalizers")
            manifest = deepcopy(step.manifest)
            manifest["metadata"] |= {name: live["metadata"].get(name) for name in kept}
            self._send("PUT", self._path(key), key, manifest)
        elif not _is_from_a_restore(live, step.manifest):
            self.emit(Note(f"{key} is skipped: something else has just created it", level="warning"))
            return False
        self.emit(ChangeMade(PHASE, HERE, f"{step.action} {key}"))
        return step.action != "bind"

    def _create_whole(self, step: ObjectStep) -> bool:
        """Create an object with one request, if that suffices and works. The usual way then reports any error."""
        stored, path = self.backup.objects[step.key], self._path(step.key)
        if (write := single_write(stored, step.manifest)) is None:
            return False
        try:
            write.send(self.api, path)
        except ApiError:  # the request may have been repeated because its response was lost
            live = self.api.find(path)
            return live is not None and single_write(live, to_manifest(live)) == write
        return True

    def _create_or_find(self, step: ObjectStep) -> Object | None:
        """Create an object and return None, or return the one that exists."""
        path = self._path(step.key)
        if step.action == "overwrite" and (live := self.api.find(path)):
            return live
        try:
            self._send("POST", path.rpartition("/")[0], step.key, deepcopy(step.manifest))
        except ApiError:  # admission comes first, so a quota may reject an existing object before it conflicts
            if live := self.api.find(path):
                return live
            raise
        return None

    def _send(self, method: str, path: str, key: Key, manifest: Object) -> None:
        """Send a manifest. A Service gives up the addresses and node ports that the API cannot allocate."""
        while True:
            try:
                self.api.send(method, f"{path}?fieldManager={UNFINISHED}", manifest)
            except ApiError as error:
                lost = key.group_kind == kinds.SERVICE and _give_up_allocation(manifest["spec"], error.message)
                if not lost or (method == "POST" and self.api.find(self._path(key))):  # it holds them itself
                    raise
                self.emit(Note(f"{key}: {lost} is taken; a new one is assigned", level="warning"))
            else:
                return

    def _finish(self, key: Key) -> None:
        stored, path = self.backup.objects[key], self._path(key)
        references = [
            {**reference, "uid": owner["metadata"]["uid"]}
            for owner_key, reference in self._owners(key).items()
            if (owner := self.api.find(self._path(owner_key))) and not kinds.is_terminating(owner)
        ]
        managers = stored["metadata"].get("managedFields") or [{}]  # the API ignores an empty list
        patch: Object = {"metadata": {"managedFields": managers, "ownerReferences": references or None}}
        query = f"?fieldManager={USER.common_name}"
        if key.group_kind == kinds.JOB and kinds.is_finished(stored):
            self.api.send("PATCH", f"{path}/status{query}", {"status": stored["status"]})
            patch["spec"] = {"suspend": stored["spec"].get("suspend", False)}
        if kinds.partition(stored) and has_first_manifest(live := self.api.get(path)):
            if not live["status"].get("currentRevision"):
                raise ApiError(f"GET {path}", HTTPStatus.CONFLICT, b"the StatefulSet controller has not seen it yet")
            self._send("PUT", path, key, live | {"spec": stored["spec"]})
        self.api.send("PATCH", f"{path}{query}", patch)

    def _owners(self, key: Key) -> dict[Key, Object]:
        return dict(owner_keys(self.backup.objects[key], self.backup))

    def _path(self, key: Key) -> str:
        """Return an object's path, in the API version in which it was read from the backup."""
        version = version_of(self.backup.objects[key]) if key in self.backup.objects else ""
        return self.backup.resources[key.group_kind].path(key.namespace, key.name, version)


def _is_from_a_restore(live: Object, manifest: Object) -> bool:
    """Whether an existing object is an unfinished one. An object without any content gets no field manager."""
    return is_unfinished(live) or ("managedFields" not in live["metadata"] and comparable(live) == comparable(manifest))


def _give_up_allocation(spec: Object, error: str) -> str:
    """Remove from a Service's spec the address or port that an error is about, and describe it; empty if none is."""
    if "failed to allocate IP" in error and "clusterIP" in spec:
        spec.pop("clusterIPs", None)
        return f"the address {spec.pop('clusterIP')}"
    if "HealthCheck NodePort" in error and "healthCheckNodePort" in spec:
        return f"the node port {spec.pop('healthCheckNodePort')}"
    if (port := re.search(r"spec\.ports\[(\d+)\]\.nodePort", error)) and "nodePort" in spec["ports"][int(port[1])]:
        return f"the node port {spec['ports'][int(port[1])].pop('nodePort')}"
    return ""


def _is_transient(error: ApiError) -> bool:
    return (
        error.status in _TRANSIENT_STATUSES
        or error.status >= HTTPStatus.INTERNAL_SERVER_ERROR
        or bool(_TRANSIENT_MESSAGES.search(error.message))
    )
