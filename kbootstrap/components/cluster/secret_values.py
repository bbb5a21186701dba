"""The values of a Secret that may exist nowhere else, such as a rotated password. Only their names are ever shown."""

import base64
from collections.abc import Mapping

from kbootstrap.components.cluster.changes import SECRET
from kbootstrap.components.cluster.ownership import is_manual, managers_of
from kbootstrap.model.objects.manifests import Object, ObjectKey


def secret_data(item: Object) -> dict[str, str]:
    """Return a Secret's `data` as the API stores it, which includes its `stringData`; empty for other objects."""
    if ObjectKey.of(item)[:2] != SECRET:
        return {}
    data = {name: "".join(value.split()) for name, value in _texts(item.get("data")).items()}
    texts = _texts(item.get("stringData"))
    return data | {name: base64.b64encode(text.encode()).decode() for name, text in texts.items()}


def overwrite_loss(live: Object, wanted: Object, before: Object | None = None, manager: str = "") -> str | None:
    """Describe the values of a `live` Secret that are lost by applying `wanted`; None if there are none.

    If `manager` has applied the Secret `before`, replacing its own values is an edit, and no loss.
    """
    now, earlier = secret_data(live), secret_data(before) if before else {}

    def is_own(name: str) -> bool:
        return before is not None and (earlier.get(name) == now[name] or _writers(live, name) == {manager})

    replaced = (name for name, value in secret_data(wanted).items() if now.get(name) and now[name] != value)
    lost = [name for name in replaced if not is_own(name)]
    return f"overwrite the changed values of {ObjectKey.of(live)}: {', '.join(lost)}" if lost else None


def manual_values(live: Object, applied: Object) -> list[str]:
    """Return the names of the values in a `live` Secret that a person has added or changed since it was `applied`."""
    known = secret_data(applied)
    changed = (name for name, value in secret_data(live).items() if value and value != known.get(name))
    return [name for name in changed if any(map(is_manual, _writers(live, name)))]


def _writers(live: Object, name: str) -> set[str]:
    """The field managers of a value. A server-side apply of `stringData` is recorded under that field."""
    return managers_of(live, "data", name) | managers_of(live, "stringData", name)


def _texts(values: object) -> Mapping[str, str]:
    """The entries of `data` or `stringData` as text. The API rejects other types when the Secret is applied."""
    return {name: str(value or "") for name, value in values.items()} if isinstance(values, dict) else {}
