"""Drift of an installed Helm release: its objects are compared with the manifest that Helm has stored.

Repairs use Helm's field manager, but not Helm itself: a new revision would run hooks and regenerate passwords.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cache
from http import HTTPStatus
from typing import Any

from kbootstrap.components.cluster.drift import DriftRepair, find_drift, is_expiring_job, report_unrepairable
from kbootstrap.components.cluster.lookup import Lookup
from kbootstrap.components.cluster.manifests import MANAGED_BY
from kbootstrap.components.cluster.service_accounts import token_refreshes
from kbootstrap.components.cluster.webhooks import WEBHOOK_SECONDS, apply_with_webhooks
from kbootstrap.errors import InvalidInput
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.discovery import Resources
from kbootstrap.facts.kubernetes.releases import ReleaseKey, Revision, StoredRevisions, decode_release
from kbootstrap.model.objects.manifests import Object, ObjectKey, rendered_objects
from kbootstrap.shell import joined, sh
from kbootstrap.steps.step import Change, FollowUpStep, Paths, fingerprint

MANAGER = "helm"
"""Helm's field manager, which is the name of its binary."""


@dataclass(frozen=True, slots=True)
class ReleaseDrift(FollowUpStep):
    """Ensures that the objects of a deployed Helm revision exist and have the fields that the chart gave them."""

    revision: Revision

    def needs(self) -> Sequence[Fact[Any]]:
        return (self._stored, Resources())

    def follow_up(self, facts: Facts) -> Sequence[Fact[Any]]:
        lookup = Lookup(facts, self.revision.key.namespace)
        for item in self._objects(facts) or ():
            self._repair(lookup, item)
        return lookup.unread

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        key, objects = self.revision.key, self._objects(facts)
        if objects is None:
            problem = f"the drift of {key} is unknown: the Secret {self.revision.secret} cannot be read"
            return Change(f"check the release {key}", sh(t"tell {problem}"), fingerprint(problem), problem)
        lookup = Lookup(facts, key.namespace)
        repairs = [repair for item in objects if (repair := self._repair(lookup, item))]
        live = [current for item in objects if (current := lookup.live(item))]
        change = self._change(repairs, live)
        if change is None or not change.losses:
            return change
        return replace(change, fallback=self._change([repair for repair in repairs if not repair.loss], live))

    @property
    def _stored(self) -> StoredRevisions:
        return StoredRevisions((self.revision,))

    def _objects(self, facts: Facts) -> Sequence[Object] | None:
        """The objects in the manifest that Helm stored for this revision, or None if they cannot be read."""
        content = decode_release(facts[self._stored].get(self.revision, {}))
        resources = facts[Resources()]
        try:
            return _parse_manifest(content.get("manifest", "")) if content and resources else None
        except InvalidInput:
            return None

    def _repair(self, lookup: Lookup, item: Object) -> DriftRepair | None:
        response, path = lookup.get(item), lookup.path(item)
        if path is None:
            return DriftRepair(
                ObjectKey.of(item), None, f"{ObjectKey.of(item)} is missing, and so is its CRD: apply that"
            )
        wanted = as_applied(item, self.revision.key, namespaced="/namespaces/" in path.rsplit("/", 2)[0])
        key = ObjectKey.of(wanted)
        if response.status == HTTPStatus.OK:
            return find_drift(lookup, wanted, response.body, MANAGER)
        if response.status != HTTPStatus.NOT_FOUND:
            return DriftRepair(key, None, f"the drift of {key} is unknown: it cannot be read")
        return None if is_expiring_job(item) else DriftRepair(key, wanted, f"create {key}", is_missing=True)

    def _change(self, repairs: Sequence[DriftRepair], live: Sequence[Object]) -> Change | None:
        if not repairs:
            return None
        restarts = token_refreshes({repair.key for repair in repairs if repair.is_missing}, live)
        diff = "\n".join((*(action.diff for action in repairs), *(action.diff for action in restarts)))
        apply = apply_with_webhooks([repair.body for repair in repairs if repair.body], MANAGER)
        return Change(
            title=f"repair the drift of the release {self.revision.key}",
            script=joined((*(restart.script for restart in restarts), *apply, *report_unrepairable(repairs))),
            fingerprint=fingerprint("release-drift", self.revision.secret, diff),
            diff=diff,
            extra_seconds=WEBHOOK_SECONDS,
            losses=tuple(repair.loss for repair in repairs if repair.loss),
        )


def as_applied(item: Object, release: ReleaseKey, *, namespaced: bool) -> Object:
    """Return a copy of a chart's object with the namespace, label and annotations that Helm adds on installation."""
    metadata = dict(item["metadata"])
    namespace = metadata.pop("namespace", None) or release.namespace
    metadata |= {"namespace": namespace} if namespaced else {}
    metadata["labels"] = {**(metadata.get("labels") or {}), MANAGED_BY: "Helm"}
    metadata["annotations"] = {**(metadata.get("annotations") or {}), **_ownership(release)}
    return {**item, "metadata": metadata}


def belongs_to(live: Object, release: ReleaseKey) -> bool:
    """Whether an object has the annotations with which a release adopts it, such as one kept by an uninstall."""
    return bool(_ownership(release).items() <= (live["metadata"].get("annotations") or {}).items())


def _ownership(release: ReleaseKey) -> dict[str, str]:
    return {"meta.helm.sh/release-name": release.name, "meta.helm.sh/release-namespace": release.namespace}


@cache
def _parse_manifest(manifest: str) -> Sequence[Object]:
    """Parse a Helm release's manifest into objects; of duplicates, the last wins. Cached: planning repeats the call."""
    named = (item for item in rendered_objects(manifest, "the release") if "name" in item["metadata"])
    return tuple({ObjectKey.of(item): item for item in named}.values())
