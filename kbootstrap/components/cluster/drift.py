"""Drift: fields of an applied object that were changed or removed afterward.

Only an object that lost fields to another manager costs a request: a server-side dry run shows what an apply would do.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus

from kbootstrap.components.cluster.changes import SECRET, describe_change, update_loss
from kbootstrap.components.cluster.lookup import Lookup
from kbootstrap.components.cluster.ownership import is_intact, without_foreign_fields
from kbootstrap.components.cluster.secret_values import overwrite_loss, secret_data
from kbootstrap.kube.requests import ApiResponse
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.shell import Script, sh

_REJECTED = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.UNPROCESSABLE_ENTITY)
_IMMUTABLE = ("immutable", "Forbidden: updates to", "may not change", "cannot change")
"""The phrases that Kubernetes validation uses for an immutable field."""
_BOOKKEEPING = ("managedFields", "resourceVersion", "generation")
_MESSAGE_LENGTH = 200


@dataclass(frozen=True, slots=True)
class DriftRepair:
    """The object to apply to repair drift, with the lines for the plan. `body` is None if it cannot be repaired."""

    key: ObjectKey
    body: Object | None = field(repr=False)
    diff: str
    loss: str | None = None
    is_missing: bool = False


def find_drift(lookup: Lookup, wanted: Object, live: Object, manager: str) -> DriftRepair | None:
    """Return the repair for a `live` object that differs from `wanted`, which `manager` applied; None if no drift."""
    key = ObjectKey.of(live)
    if "deletionTimestamp" in live["metadata"]:
        return None
    body = without_foreign_fields(_as_stored(wanted), live, manager)
    if is_intact(body, live, manager):
        return None
    response = lookup.dry_run(body, manager)
    if response.status in _REJECTED:
        fields = ", ".join(immutable_fields(response))
        reason = f"{fields} cannot be changed back" if fields else _message(response)
        return DriftRepair(
            key, None, f"{key} has drifted and cannot be repaired ({reason}): update its source to match"
        )
    if response.status != HTTPStatus.OK:
        diff = f"repair {key} (the dry run failed: {_message(response)})"
    elif _content(response.body) != _content(live):
        diff = describe_change(key, _content(live), _content(response.body), "repair")
    else:
        return None
    return DriftRepair(key, body, diff, overwrite_loss(live, body) or update_loss(live, body))


def immutable_fields(response: ApiResponse) -> list[str]:
    """The immutable fields for which the API rejected an update."""
    causes = (response.body.get("details") or {}).get("causes") or ()
    refused = (cause for cause in causes if any(words in cause.get("message", "") for words in _IMMUTABLE))
    return [*dict.fromkeys(cause["field"] for cause in refused if cause.get("field"))]


def report_unrepairable(repairs: Sequence[DriftRepair]) -> Iterator[Script]:
    """Shell that reports the drift that cannot be repaired."""
    return (sh(t"tell {repair.diff}") for repair in repairs if repair.body is None)


def is_expiring_job(item: Object) -> bool:
    """Whether `item` is a Job with `ttlSecondsAfterFinished`, whose later disappearance is not drift."""
    is_job = ObjectKey.of(item)[:2] == ("batch", "Job")
    return is_job and (item.get("spec") or {}).get("ttlSecondsAfterFinished") is not None


def _as_stored(item: Object) -> Object:
    """Return the object without its status, and with a Secret's `stringData` moved to `data`, as the API stores it."""
    stored = {name: value for name, value in item.items() if name != "status"}
    if ObjectKey.of(item)[:2] == SECRET and stored.pop("stringData", None):
        stored["data"] = secret_data(item)
    return stored


def _content(item: Object) -> Object:
    metadata = {name: value for name, value in item["metadata"].items() if name not in _BOOKKEEPING}
    return {name: metadata if name == "metadata" else item[name] for name in sorted(item) if name != "status"}


def _message(response: ApiResponse) -> str:
    """The reason for a failed response. Omits validation messages, which echo values that may be secret."""
    causes = (response.body.get("details") or {}).get("causes") or ()
    if fields := [cause["field"] for cause in causes if cause.get("field")]:
        return f"invalid: {', '.join(fields)}"
    return " ".join(str(response.body.get("message", "no response")).split())[:_MESSAGE_LENGTH]
