"""Field ownership of an object, from its `managedFields`.

A manager loses a field when another one changes or removes it. So an object whose fields we all still own has not
drifted, regardless of the defaults that the API added or how it formats a quantity.
"""

import json
import re
from collections.abc import Mapping
from typing import Any

from kbootstrap.model.objects.manifests import Object

Fields = Mapping[str, Any]
"""A set of fields in the format FieldsV1: `f:NAME` is a key of a mapping, `k:KEYS` and `v:VALUE` an item of a list."""

_MANUAL = re.compile(
    "kubectl|k9s|curl|wget|python|openapi-generator|node-fetch|mozilla|dashboard|headlamp|unknown|before-first-apply",
    re.IGNORECASE,
)
"""Prefixes of the field managers of interactive tools. Any other manager is a controller, and keeps its fields."""


def is_manual(manager: str) -> bool:
    """Whether a field manager is a tool that a person uses, as opposed to a controller."""
    return _MANUAL.match(manager) is not None


def managers_of(live: Object, field: str, key: str) -> set[str]:
    """The managers that own a key in the mapping `field` of an object."""
    return {
        entry.get("manager", "unknown")
        for entry in live["metadata"].get("managedFields") or ()
        if f"f:{key}" in (entry.get("fieldsV1") or {}).get(f"f:{field}", {})
    }


def without_foreign_fields(wanted: Object, live: Object, manager: str) -> Object:
    """The wanted object without the fields that controllers have taken over, such as an autoscaler's replicas."""
    owned = _owned(live, manager)
    for entry in live["metadata"].get("managedFields") or ():
        name = entry.get("manager", "unknown")
        if name != manager and not is_manual(name) and entry.get("subresource") != "status":
            wanted = _without(wanted, entry.get("fieldsV1") or {}, owned)
    return wanted


def is_intact(wanted: Object, live: Object, manager: str) -> bool:
    """Whether each field of `wanted` has that value in `live` or is still owned by `manager`, which rules out drift."""
    return _is_intact(wanted, live, _owned(live, manager))


def changed_fields(wanted: Object, live: Object, manager: str) -> list[str]:
    """The top-level fields in which somebody has changed what `manager` applied, other than as their controller."""
    owned = _owned(live, manager)
    return [
        key
        for key, value in without_foreign_fields(wanted, live, manager).items()
        if not (_contains(live.get(key), value) or _is_intact(value, live.get(key), owned.get(f"f:{key}")))
    ]


def _owned(live: Object, manager: str) -> Fields:
    entries = live["metadata"].get("managedFields") or ()
    applied = (entry for entry in entries if (entry.get("manager"), entry.get("operation")) == (manager, "Apply"))
    return next((entry.get("fieldsV1") or {} for entry in applied), {})


def _is_intact(wanted: object, live: object, owned: Fields | None) -> bool:
    if wanted is None or wanted == live or not (wanted or live or isinstance(wanted, int)):
        return True
    if owned is None:
        return False
    if isinstance(wanted, dict) and not owned:  # atomic, or a mapping of a custom resource that lost all its fields
        return _contains(live, wanted)
    if isinstance(wanted, dict):
        there = live if isinstance(live, dict) else {}
        return all(_is_intact(value, there.get(key), owned.get(f"f:{key}")) for key, value in wanted.items())
    if isinstance(wanted, list) and owned:
        by_key = {_key_of(item, owned): item for item in live} if isinstance(live, list) else {}
        keys = [_key_of(item, owned) for item in wanted]
        return all(
            key and _is_intact(item, by_key.get(key), owned[key]) for key, item in zip(keys, wanted, strict=True)
        )
    return True


def _contains(live: object, wanted: object) -> bool:
    """Whether the live value is the wanted one, apart from defaults that were added."""
    if isinstance(wanted, dict):
        there = live if isinstance(live, dict) else {}
        return all(_contains(there.get(key), value) for key, value in wanted.items())
    if isinstance(wanted, list) and isinstance(live, list):
        return len(live) == len(wanted) and all(map(_contains, live, wanted, strict=True))
    return wanted == live or not (wanted or live)


def _without(value: Any, theirs: Fields, ours: Fields) -> Any:  # noqa: ANN401 - any value of a JSON document
    def is_theirs(key: str) -> bool:
        return key in theirs and key not in ours and (not theirs[key] or (key[0] == "k" and "." in theirs[key]))

    def rest(inner: object, key: str) -> object:
        return _without(inner, theirs[key], ours.get(key, {})) if key in theirs else inner

    if isinstance(value, dict):
        return {key: rest(inner, f"f:{key}") for key, inner in value.items() if not is_theirs(f"f:{key}")}
    if isinstance(value, list):
        return [rest(inner, key) for inner in value if not is_theirs(key := _key_of(inner, theirs))]
    return value


def _key_of(item: object, fields: Fields) -> str:
    """The `k:` or `v:` key that identifies a list item in a managedFields (FieldsV1) set; empty if there is none."""
    for key in fields:
        if key.startswith("v:") and json.loads(key[2:]) == item:
            return key
        if key.startswith("k:") and isinstance(item, dict):
            values = {"protocol": "TCP", **item}  # the one part of a key that Kubernetes' own kinds have a default for
            if all(values.get(name) == value for name, value in json.loads(key[2:]).items()):
                return key
    return ""
