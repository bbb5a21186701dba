"""The data that is lost when objects are deleted: their own, and that of what they own, at any depth.

Owners are followed upward from the kinds that can hold data. So each kind is listed at most once, and a large one such
as Pod only if it owns such an object. An object with several owners counts for each of them: the garbage collector
waits for the last one, but the same run may delete that too.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from kbootstrap.components.cluster.changes import CLAIM, HOLDS_DATA, describe_deletion
from kbootstrap.components.cluster.lookup import Lookup
from kbootstrap.components.cluster.secret_values import manual_values
from kbootstrap.facts.kubernetes.api import is_builtin
from kbootstrap.facts.kubernetes.discovery import Resources
from kbootstrap.facts.kubernetes.owners import OwnedObjects
from kbootstrap.model.objects.manifests import Object, ObjectKey

_COLLECTOR_FINALIZERS = ("foregroundDeletion", "orphan")
_GROUPS_WITHOUT_DATA = ("acme.cert-manager.io", "gateway.networking.k8s.io")
"""The add-ons' API groups whose finalizers only withdraw a challenge or a route."""


class _Dependent(NamedTuple):
    uid: str
    key: ObjectKey
    holds_data: bool


@dataclass(frozen=True, slots=True)
class _Ownership:
    """The dependents of each owner, by its UID, and the kinds that could not be listed."""

    dependents: Mapping[str, Sequence[_Dependent]] = field(repr=False)
    unreadable: Sequence[str]

    def owned_data(self, uid: str) -> list[ObjectKey]:
        """Return the objects with data that an object owns, directly or through others."""
        owners, seen, found = [uid], {uid}, []
        while owners:
            for dependent in self.dependents.get(owners.pop(), ()):
                if dependent.uid not in seen:
                    seen.add(dependent.uid)
                    owners.append(dependent.uid)
                    found += [dependent.key] if dependent.holds_data else []
        return sorted(found)


@dataclass(frozen=True)
class Deletions:
    """Finds the losses of a step's deletions. The owners are read once, and only if an object is to be deleted."""

    lookup: Lookup

    def loss(self, item: Object) -> str | None:
        """Describe the data lost by deleting the object that was applied as `item`; None if it is known to be none."""
        key, response = ObjectKey.of(item), self.lookup.get(item)
        if response.is_missing:
            return None
        if not response.ok:
            is_data = key[:2] in HOLDS_DATA
            return describe_deletion(key) if is_data else f"delete {key}, which could not be read, with what it owns"
        lost = " and ".join(self._lost_with(response.body, item))
        return f"delete {ObjectKey.of(response.body)} with {lost}" if lost else None

    def _lost_with(self, live: Object, applied: Object) -> Iterator[str]:
        key = ObjectKey.of(live)
        if key[:2] in HOLDS_DATA:
            yield HOLDS_DATA[key[:2]]
        elif finalizers := operator_finalizers(key, live["metadata"]):
            yield f"whatever its finalizers delete ({', '.join(finalizers)})"
        elif names := manual_values(live, applied):
            yield f"the values that were set by hand ({', '.join(names)})"
        if owned := self._ownership.owned_data(live["metadata"]["uid"]):
            yield f"what it owns: {', '.join(map(str, owned))}"
        if unreadable := self._ownership.unreadable:
            more = f" and {len(unreadable) - 1} more" if len(unreadable) > 1 else ""
            yield f"anything that it owns, as {unreadable[0]}{more} could not be listed"

    @cached_property
    def _ownership(self) -> _Ownership:
        resources = self.lookup.read(Resources(), None) or {}
        collected = {kind for kind, resource in resources.items() if resource.deletable}
        kinds = sorted(kind for kind in collected if kind in HOLDS_DATA or _is_custom(kind[0]))
        collected -= {*kinds}
        dependents, unreadable = defaultdict[str, list[_Dependent]](list), []
        for group, kind in kinds:  # grows by the kinds of the owners
            resource = resources[group, kind]
            if (owned := self.lookup.read(OwnedObjects(resource.path(group)), None)) is None:
                unreadable.append(f"{resource.plural}.{group}".rstrip("."))
            for metadata in owned or ():
                key = ObjectKey.of({"apiVersion": f"{group}/", "kind": kind, "metadata": metadata})
                if _is_ephemeral_claim(key, metadata):
                    continue
                holds_data = key[:2] in HOLDS_DATA or bool(operator_finalizers(key, metadata))
                for owner in metadata["ownerReferences"]:
                    dependents[owner["uid"]].append(_Dependent(metadata["uid"], key, holds_data))
                    if (owner_kind := (owner["apiVersion"].rpartition("/")[0], owner["kind"])) in collected:
                        collected.remove(owner_kind)
                        kinds.append(owner_kind)
        return _Ownership(dependents, unreadable)


def operator_finalizers(key: ObjectKey, metadata: Object) -> list[str]:
    """Return the finalizers of a custom resource, for which its operator may delete a database, a bucket or a disk."""
    names = metadata.get("finalizers") or () if _is_custom(key.group) else ()
    return [name for name in names if name not in _COLLECTOR_FINALIZERS]


def _is_custom(group: str) -> bool:
    """Whether the objects of an API group may stand for data that an operator manages."""
    return not is_builtin(f"{group}/") and group not in _GROUPS_WITHOUT_DATA


def _is_ephemeral_claim(key: ObjectKey, metadata: Object) -> bool:
    """Whether an object is the claim POD-VOLUME of a generic ephemeral volume: scratch space that ends with its pod."""
    return key[:2] == CLAIM and all(
        owner["kind"] == "Pod" and owner.get("controller") and key.name.startswith(f"{owner['name']}-")
        for owner in metadata["ownerReferences"]
    )
