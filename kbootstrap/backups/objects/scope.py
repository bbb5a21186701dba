"""The namespaces and objects that the user named, and their objects in a backup or in the cluster."""

import re
import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from difflib import get_close_matches

from kbootstrap.backups.archives.deletions import Deletion
from kbootstrap.backups.archives.moments import REVISION, describe_time
from kbootstrap.backups.objects.api import Key, Kind, Listing, Resource
from kbootstrap.backups.objects.kinds import CRD, NAMESPACE, TRANSIENT, is_terminating, owner_references
from kbootstrap.errors import InvalidInput
from kbootstrap.kube.client import Object

Deletions = Callable[[str], Deletion | None]
"""Searches the recorded changes for the deletion of a namespace."""

_EARLIER = "if it was deleted before, choose an earlier moment with --to, or a backup from `kbootstrap backup list`"


class DeletedEarlier(InvalidInput):
    """A namespace was deleted before the selected moment. The recorded changes show its `deletion`."""

    def __init__(self, message: str, deletion: Deletion) -> None:
        super().__init__(message, hint=_advise_moment(deletion))
        self.deletion = deletion


@dataclass(frozen=True, slots=True)
class Scope:
    """Whole `namespaces`, or only the `objects` (KIND/NAME) in them. Without namespaces, all are searched."""

    namespaces: tuple[str, ...] = ()
    objects: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        for name in self.namespaces:
            if not re.fullmatch(r"[a-z0-9-]+", name):
                hint = "repeat --namespace for several namespaces"
                raise InvalidInput(f"--namespace: {name!r} is not the name of a namespace", hint=hint)
        for text in self.objects:
            if not re.fullmatch(r"[^/]+/[^/]+", text):
                raise InvalidInput(f"--object: {text!r} is not KIND/NAME", hint="e.g. -n shop --object deployment/web")


def select(scope: Scope, listing: Listing) -> set[Key]:
    """Return the objects of the scope's namespaces or, if it names objects, those. Raises InvalidInput."""
    if scope.objects:
        keys = [key for key in listing.objects if not scope.namespaces or key.namespace in ("", *scope.namespaces)]
        return {_find_object(text, keys, listing.resources) for text in scope.objects}
    return {key for key in listing.objects if not scope.namespaces or _namespace_of(key) in scope.namespaces}


def with_dependents(keys: set[Key], listing: Listing) -> set[Key]:
    """Add the objects that Kubernetes deletes with these: what they own, and what a namespace or a CRD contains."""
    objects, closure, added = listing.objects, set(keys), keys
    while added:
        uids = {objects[key]["metadata"]["uid"] for key in added}
        crds, namespaces = ({key.name for key in added if key.group_kind == kind} for kind in (CRD, NAMESPACE))
        added = {
            key
            for key in objects.keys() - closure
            if key.namespace in namespaces
            or listing.resources[key.group_kind].name in crds
            or any(owner["uid"] in uids for owner in owner_references(objects[key]))
        }
        closure |= added
    return closure


def select_for_restore(scope: Scope, backup: Listing, deletions: Deletions) -> set[Key]:
    """Return a backup's objects in the scope. Raises InvalidInput if they or their namespaces were not there."""
    require_namespaces(scope.namespaces, backup.objects, deletions)
    selected = select(scope, backup)
    require_namespaces({*map(_namespace_of, selected)} - {""}, backup.objects, deletions)
    return selected


def require_namespaces(names: Iterable[str], objects: Mapping[Key, Object], deletions: Deletions) -> None:
    """Raise InvalidInput, with the moment to choose instead, if a namespace is missing or terminating in a backup."""
    for name in names:
        namespace = objects.get(Key(*NAMESPACE, "", name))
        if namespace and not is_terminating(namespace):
            continue
        deleted = f"the namespace {name} was deleted at {{}}, before the selected moment"
        if deletion := deletions(name):
            raise DeletedEarlier(deleted.format(describe_time(deletion.namespace.at)), deletion)
        if namespace is None:
            known = [key.name for key in objects if key.group_kind == NAMESPACE]
            raise InvalidInput(f"there is no namespace {name} at the selected moment", hint=_suggest(name, known))
        at = datetime.fromisoformat(namespace["metadata"]["deletionTimestamp"])
        moment = describe_time(at - timedelta(seconds=1))
        hint = f"for its last state, pass --to {moment}, or an earlier backup from `kbootstrap backup list`"
        raise InvalidInput(deleted.format(describe_time(at)), hint=hint)


def _advise_moment(deletion: Deletion) -> str:
    last, application = deletion.namespace.revision - 1, deletion.application
    if application is None:
        return (
            "it had no workloads by then, but an earlier backup from `kbootstrap backup list` may have them;"
            f" for its last state, name no backup and pass --to {REVISION}{last}"
        )
    if application == deletion.namespace:
        return f"for its last state, name no backup and pass --to {REVISION}{last}"
    return (
        f"its application was removed first, at {describe_time(application.at)}, so its last state (revision {last})"
        f" is incomplete; for the state before that, name no backup and pass --to {REVISION}{deletion.last_revision}"
    )


def object_arguments(keys: Sequence[Key], listing: Listing) -> str:
    """Return the options that select these objects."""
    namespaces = (f"-n {name}" for name in sorted({key.namespace for key in keys} - {""}))
    names = (f"{listing.resources[key.group_kind].name}/{key.name}" for key in keys)
    return " ".join((*namespaces, *(f"--object {shlex.quote(name)}" for name in names)))


def _namespace_of(key: Key) -> str:
    return key.name if key.group_kind == NAMESPACE else key.namespace


def _find_object(text: str, objects: Iterable[Key], resources: Mapping[Kind, Resource]) -> Key:
    word, _, name = text.partition("/")
    kinds = [kind for kind, resource in resources.items() if word.lower() in _spellings(resource)]
    if not kinds:
        known = [spelling for resource in resources.values() for spelling in _spellings(resource)]
        hint = _suggest(word.lower(), known, "`kbootstrap backup kubectl -- api-resources` lists the kinds")
        raise InvalidInput(f"--object {text}: there is no kind {word} at the selected moment", hint=hint)
    if TRANSIENT.issuperset(kinds):
        hint = f"`kbootstrap backup kubectl -- get {text}` shows it"
        raise InvalidInput(f"--object {text}: objects of this kind are neither restored nor compared", hint=hint)
    candidates = sorted(key for key in objects if key.group_kind in kinds)
    matches = [key for key in candidates if key.name == name]
    if not matches:
        hint = _suggest(name, [key.name for key in candidates])
        raise InvalidInput(f"--object {text}: there is no such object at the selected moment", hint=hint)
    if len({key.group for key in matches}) > 1:  # as in kubectl, the core group has precedence
        matches = [key for key in matches if not key.group] or matches
    if len(matches) > 1:
        choices = (object_arguments([key], Listing(resources)) for key in matches)
        raise InvalidInput(f"--object {text} matches {len(matches)} objects", hint=f"pass {', or '.join(choices)}")
    return matches[0]


def _spellings(resource: Resource) -> list[str]:
    """Return the names of a kind that kubectl accepts, such as `deploy` and `deployments.apps`."""
    names = [resource.kind.lower(), resource.plural, *resource.short_names]
    return [*names, *(f"{name}.{resource.group}" for name in names if resource.group)]


def _suggest(word: str, known: Sequence[str], otherwise: str = _EARLIER) -> str:
    close = get_close_matches(word, known, n=1)
    return f"did you mean {close[0]}? Otherwise, {otherwise}" if close else otherwise
