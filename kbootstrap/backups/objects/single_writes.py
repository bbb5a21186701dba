"""The ConfigMaps and Secrets that one request restores whole, with their field manager.

The apiserver gives every field of a new object to its creator. If the original had one manager, which owned just these
fields, then creating it in that manager's name leaves nothing to finish.
"""

from base64 import b64decode
from collections.abc import Iterator
from copy import deepcopy
from typing import NamedTuple
from urllib.parse import urlencode

from kbootstrap.backups.objects.kinds import CONFIG_MAP, SECRET, is_kind
from kbootstrap.kube.client import Client, Object

_NO_OBJECTS_VERSION = "1"
"""The revision of an empty etcd. With it, a server-side apply creates a missing object, and conflicts with any other
(k8s.io/apiserver, registry/generic/registry/store.go, Update)."""
_IDENTITY = {("apiVersion",), ("kind",), ("metadata", "name"), ("metadata", "namespace")}


class SingleWrite(NamedTuple):
    """The request that creates an object as its field manager did."""

    manager: str
    is_apply: bool
    body: Object

    def send(self, api: Client, path: str) -> None:
        """Create the object at `path`. Raises ApiError, also if it exists."""
        if self.is_apply:
            metadata = {**self.body["metadata"], "resourceVersion": _NO_OBJECTS_VERSION}
            api.apply(path, {**self.body, "metadata": metadata}, self.manager)
        else:
            api.create(f"{path.rpartition('/')[0]}?{urlencode({'fieldManager': self.manager})}", self.body)


def single_write(stored: Object, manifest: Object) -> SingleWrite | None:
    """Return the request that restores a stored object from its manifest; None if that takes two."""
    managers = stored["metadata"].get("managedFields", [])
    is_plain = is_kind(stored, CONFIG_MAP) or is_kind(stored, SECRET)
    if not is_plain or len(managers) != 1 or not managers[0].get("manager") or "ownerReferences" in stored["metadata"]:
        return None
    fields, body = managers[0].get("fieldsV1", {}), deepcopy(manifest)
    is_apply = managers[0]["operation"] == "Apply"
    if is_apply:  # it owns what it has sent, not what the apiserver has made of that
        if "f:type" not in fields and body.get("type") == "Opaque":
            del body["type"]
        try:
            for name in (field.removeprefix("f:") for field in fields.get("f:stringData", ())):
                body.setdefault("stringData", {})[name] = b64decode(body["data"].pop(name)).decode()
        except KeyError, UnicodeDecodeError:
            return None
    body = _without_empty(body)  # the manager would own an empty mapping
    owned = {tuple(name.removeprefix("f:") for name in path) for path in _owned_fields(fields)}
    return SingleWrite(managers[0]["manager"], is_apply, body) if owned == {*_fields(body)} - _IDENTITY else None


def _without_empty(value: Object) -> Object:
    """Return nested mappings without their empty mappings and lists."""
    items = ((name, _without_empty(inner) if isinstance(inner, dict) else inner) for name, inner in value.items())
    return {name: inner for name, inner in items if inner not in ({}, [])}


def _fields(value: Object) -> Iterator[tuple[str, ...]]:
    """Yield the path of each leaf of nested mappings."""
    for name, inner in value.items():
        yield from ((name, *path) for path in (_fields(inner) if isinstance(inner, dict) else [()]))


def _owned_fields(fields: Object) -> Iterator[tuple[str, ...]]:
    """Yield the path of each leaf of a manager's `fieldsV1`, in which `.` stands for the mapping itself."""
    for name, inner in fields.items():
        if inner:
            yield from ((name, *path) for path in _owned_fields(inner))
        elif name != ".":
            yield (name,)
